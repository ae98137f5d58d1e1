"""Builds the documentation site in bin/site/html. Run it with `make site`.

The documents are written for GitHub. This script copies them with the repository's layout, adapts their
Markdown, and runs Zensical, which fails for a broken link or anchor. SITE_URL is the site's address, and
SITE_REF is the branch or tag to which links to source files lead.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
BUILD = Path("bin/site")
INDEX = Path("docs/README.md")

LINK = re.compile(r"\[([^\]]*)\]\(([^)#:\s]+)(?:#[^)]*)?\)")
LISTED_LINK = re.compile(r"^[-|] " + LINK.pattern, re.MULTILINE)
CODE = re.compile(r"`[^`]*`")
CODE_OR_TARGET = re.compile(r"`[^`]*`|\]\(([^)#:\s]+)(?=[#)])")
LIST_ITEM = re.compile(r"([-*]|\d+\.) +")


def resolve(page, target):
    """Returns the file that a link leads to. As on GitHub, a directory stands for its README."""
    path = Path(os.path.normpath(page.parent / target))
    readme = path / "README.md"
    return readme if readme.exists() else path


def navigation(files):
    """Returns a tab for each section of INDEX, with the pages that it links to, in their order.

    Below a README come the other pages of its directory that start its list items or table rows.
    A third-level heading makes a group of them.
    """
    unplaced = {file for file in files if file.suffix == ".md"} - {INDEX, Path("README.md")}
    sections = INDEX.read_text().split("\n## ")[1:]
    indexed = {resolve(INDEX, target) for _, target in LINK.findall("".join(sections))}

    def entries(index, links, candidates):
        found = []
        for label, target in links:
            page = resolve(index, target)
            if page in unplaced & candidates:
                unplaced.remove(page)
                children = listed_in(page) if page.name == "README.md" else []
                found.append({label.replace("`", ""): [str(page), *children] if children else str(page)})
        return found

    def listed_in(readme):
        candidates = set(readme.parent.rglob("*.md")) - indexed
        own, *groups = readme.read_text().split("\n### ")
        found = entries(readme, LISTED_LINK.findall(own), candidates)
        for group in groups:
            if pages := entries(readme, LISTED_LINK.findall(group), candidates):
                found.append({group.splitlines()[0]: pages})
        return found

    tabs = [{"Home": [{"Moldau": "README.md"}, {"Documentation": str(INDEX)}]}]
    tabs += [{text.splitlines()[0]: entries(INDEX, LINK.findall(text), indexed)} for text in sections]
    for page in sorted(unplaced):
        if INDEX.parent in page.parents:
            sys.exit(f"{page} is not in the navigation; list it in its section's README.md, or in {INDEX}")
    return tabs


def adapt_links(page, line, files, source_url):
    """Points the links to files that the site lacks at the repository."""

    def adapt(match):
        if not match[1]:
            return match[0]
        path = resolve(page, match[1])
        if not path.exists():
            sys.exit(f"{page} links to {path}, which does not exist")
        if path in files:
            return "](" + os.path.relpath(path, page.parent)
        return f"]({source_url}/{path}"

    return CODE_OR_TARGET.sub(adapt, line)


def adapt_page(page, files, source_url):
    """Yields the lines of a page for Python-Markdown.

    Unlike GitHub, that needs four spaces for each level of a list and blank lines around its items,
    and it shows the backslash before a pipe in a table's code.
    """
    columns = [0]  # where the text of the page and of each open list item starts
    is_code = False
    for line in page.read_text().splitlines():
        text = line.lstrip(" ")
        while text and len(line) - len(text) < columns[-1]:
            columns.pop()
        line = "    " * (len(columns) - 1) + line[columns[-1] :]
        if text.startswith("```"):
            is_code = not is_code
            yield "\n" + line if is_code else line + "\n"
            continue
        if is_code:
            yield line
            continue
        if item := LIST_ITEM.match(text):
            columns.append(columns[-1] + item.end())
            yield ""
        if text.startswith("|"):
            line = CODE.sub(lambda code: code[0].replace(r"\|", "|"), line)
        yield adapt_links(page, line, files, source_url)


def main():
    os.chdir(HERE.parent.parent)
    files = {*Path().glob("*.md"), *INDEX.parent.rglob("*.*")}
    config = yaml.safe_load((HERE / "config.yml").read_text())
    config["nav"] = navigation(files)
    config["site_url"] = os.environ.get("SITE_URL")
    source_url = f"{config['repo_url']}/blob/{os.environ.get('SITE_REF', 'main')}"

    shutil.rmtree(BUILD, ignore_errors=True)
    pages = BUILD / config["docs_dir"]
    for file in files:
        copy = pages / file
        copy.parent.mkdir(parents=True, exist_ok=True)
        if file.suffix == ".md":
            copy.write_text("\n".join(adapt_page(file, files, source_url)) + "\n")
        else:
            shutil.copy(file, copy)
    shutil.copy(HERE / "site.css", pages)
    (BUILD / "mkdocs.yml").write_text(yaml.safe_dump(config))
    sys.exit(subprocess.call([sys.executable, "-m", "zensical", "build", "--strict"], cwd=BUILD))


if __name__ == "__main__":
    main()
