# The manual as a site with search: `mkdocs serve` shows it, and `mkdocs build` writes it to site/.
site_name: knarr
theme:
  name: readthedocs
  highlightjs: false # it would be loaded from another host
  navigation_depth: 2
plugins: [search]
hooks: [tools/site_hooks.py] # the navigation comes from docs/README.md
markdown_extensions:
  - toc: {permalink: true}

not_in_nav: |
  /maintainers/decisions/
  /reference/python/

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
