"""Runs the whole migration history of a public application.

Usage: migrate.py litellm|wagtail URL PUBLICATION

It gives each table a row, updates the rows after each migration, and waits
until the new tables are published.
"""
import importlib.util
import pathlib
import subprocess
import sys
import time

import psycopg

application, url, publication = sys.argv[1:]
db = psycopg.connect(url, autocommit=True)

# All numbers and texts of an inserted row have this value, so that its foreign keys hold.
MARK = "7777"

TABLES = """SELECT relname, oid::regclass::text FROM pg_class c
    WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'
        AND EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) ORDER BY oid"""

REQUIRED_VALUES = f"""SELECT quote_ident(attname), quote_literal(CASE
        WHEN typname = 'uuid' THEN repeat('{MARK}', 8)
        WHEN typname IN ('json', 'jsonb') OR typcategory = 'A' THEN '{{}}'
        WHEN typcategory = 'B' THEN 'false'
        WHEN typcategory = 'D' THEN '2026-01-02'
        WHEN typcategory = 'E' THEN (SELECT min(enumlabel) FROM pg_enum WHERE enumtypid = t.oid)
        ELSE '{MARK}' END)
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
    WHERE attrelid = %s::regclass AND attnum > 0 AND attnotnull ORDER BY attnum"""


def litellm():
    """Yields a function for each of the Prisma migrations."""
    package = pathlib.Path(importlib.util.find_spec("litellm_proxy_extras").origin).parent
    for file in sorted(package.glob("migrations/*/migration.sql")):
        transaction = [] if "CONCURRENTLY" in file.read_text() else ["--single-transaction"]
        command = ["psql", "-Xq", "-vON_ERROR_STOP=1", *transaction, "-f", file, url]
        yield lambda: subprocess.run(command, check=True, stdout=sys.stderr)


def wagtail():
    """Yields a function for each of the Django migrations."""
    import django
    from django.conf import settings
    from django.db import connection
    from django.db.migrations.executor import MigrationExecutor
    from django.db.migrations.state import ProjectState

    parts = "admin contrib.forms contrib.redirects documents embeds images search users".split()
    server = {"HOST": db.info.host, "PORT": db.info.port, "USER": db.info.user, "NAME": db.info.dbname}
    settings.configure(
        INSTALLED_APPS=[f"wagtail.{part}" for part in parts]
        + ["wagtail", "taggit", "django.contrib.auth", "django.contrib.contenttypes", "django.contrib.postgres"],
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **server}},
        SECRET_KEY="test",
        STATIC_URL="/static/",
    )
    django.setup()
    executor = MigrationExecutor(connection)
    state = ProjectState(real_apps=executor.loader.unmigrated_apps)

    def apply(migration):
        nonlocal state
        state = executor.apply_migration(state.clone(), migration)

    for migration, _ in executor.migration_plan(executor.loader.graph.leaf_nodes()):
        yield lambda: apply(migration)


def await_publication(tables):
    query = "SELECT tablename FROM pg_publication_tables WHERE pubname = %s"
    deadline = time.time() + 120
    while missing := set(tables) - {name for name, in db.execute(query, [publication])}:
        assert time.time() < deadline, f"{missing} are not published"
        time.sleep(0.1)


def write_rows(tables):
    for table in tables.values():
        names, values = zip(*db.execute(REQUIRED_VALUES, [table]))
        try:
            db.execute(f"INSERT INTO {table} ({','.join(names)}) VALUES ({','.join(values)}) ON CONFLICT DO NOTHING")
        except (psycopg.IntegrityError, psycopg.DataError):
            pass  # the table has a constraint that these values violate
        db.execute(f"UPDATE {table} SET {names[-1]} = {names[-1]}")


def delete_rows(tables):
    with db.transaction():
        db.execute("SET LOCAL session_replication_role = replica")  # the order then does not matter
        for table in tables.values():
            db.execute(rf"DELETE FROM {table} t WHERE t::text ~ '[(,]{MARK}'")


tables = {}
migrations = without_rows = 0
for migrate in {"litellm": litellm, "wagtail": wagtail}[application]():
    migrations += 1
    try:
        migrate()
    except Exception:  # the migration rejects the made-up rows, or fails again
        without_rows += 1
        delete_rows(tables)
        migrate()
    tables = dict(db.execute(TABLES).fetchall())
    await_publication(tables)
    write_rows(tables)
print(f"{migrations} migrations, of which {without_rows} ran without the made-up rows")
