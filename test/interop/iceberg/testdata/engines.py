"""Reads Iceberg tables with other engines. Each line of input is a request, and each line of output its response.

A request has an engine, the location of a table, and SQL. The engine reads the whole table, and DuckDB then runs
the SQL on those rows, which it calls t. So all engines print their values alike.
The engine "spark-sql" runs the SQL itself, with the parent of the table as the catalog lake.
"""

import functools
import importlib.resources
import json
import os
import re
import sys

import duckdb
from pyiceberg.io.pyarrow import PyArrowFileIO

db = duckdb.connect(config={"autoinstall_known_extensions": False})
db.sql("SET TimeZone = 'UTC'")
for name in ["avro", "iceberg"]:
    db.load_extension(str(next(importlib.resources.files("duckdb_extension_" + name).rglob("*.duckdb_extension"))))


@functools.cache
def spark(warehouse):
    from pyspark.sql import SparkSession
    return SparkSession.builder.master("local[1]").config(map={
        "spark.driver.extraClassPath": os.environ["ICEBERG_SPARK_JAR"],
        "spark.driver.host": "127.0.0.1",
        "spark.ui.enabled": "false",
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
        "spark.sql.catalog.lake.type": "hadoop",
        "spark.sql.catalog.lake.cache-enabled": "false",
        "spark.sql.catalog.lake.warehouse": warehouse,
    }).getOrCreate()


class CloudFileIO(PyArrowFileIO):
    """Its parent takes all of CONTAINER@HOST for the name of an Azure container."""

    def new_input(self, location):
        return super().new_input(re.sub("@[^/]*", "", location, count=1))


def load(table):
    from pyiceberg.table import StaticTable
    properties = {"s3.endpoint": os.environ.get("AWS_ENDPOINT_URL"), "s3.region": "us-east-1"}
    return StaticTable.from_metadata(table, properties | json.loads(os.environ.get("ICEBERG_PROPERTIES", "{}")))


def read(engine, table):
    match engine:
        case "duckdb":
            return db.sql(f"FROM iceberg_scan('{table}')")
        case "pyiceberg":
            return load(table).scan().to_arrow()
        case "polars":
            import polars
            return polars.scan_iceberg(load(table)).collect().to_arrow()
        case "clickhouse":
            import chdb
            return chdb.query(f"SELECT * FROM icebergLocal('{table}')", "ArrowTable")
        case "spark":
            return spark(os.path.dirname(table)).table("lake." + os.path.basename(table)).toArrow()


def respond(engine, table, sql):
    if engine == "spark-sql":
        return spark(os.path.dirname(table)).sql(sql).collect()
    db.register("t", read(engine, table))
    return db.sql(sql).project("coalesce(COLUMNS(*)::VARCHAR, 'NULL')").fetchall()


responses = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)  # the engines print too
for line in sys.stdin:
    try:
        response = {"rows": "\n".join("|".join(map(str, row)) for row in respond(**json.loads(line)))}
    except Exception as e:
        response = {"error": f"{type(e).__name__}: {e}"[:2000]}
    print(json.dumps(response), file=responses, flush=True)
