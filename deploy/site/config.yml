# Zensical's settings. build.py adds the navigation and the site's address.
site_name: Moldau
repo_url: https://github.com/moldau/moldau
docs_dir: pages
site_dir: html
extra_css: [site.css]
validation:
  invalid_links: true
  invalid_link_anchors: true
theme:
  font: false
  icon: {logo: lucide/waves}
  features:
    - content.code.copy
    - navigation.footer
    - navigation.indexes
    - navigation.prune
    - navigation.tabs
    - search.highlight
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
# Only what GitHub renders too, with its anchors.
markdown_extensions:
  - tables
  - sane_lists
  - toc:
      permalink: true
      slugify: {kwds: {case: lower}}
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences: [{name: mermaid, class: mermaid}]
