# The settings of the manual's site. build.py adds the folders and the navigation.
site_name: Warren
copyright: Warren is licensed under Apache-2.0. RabbitMQ is a trademark of Broadcom, which has no part in this project.
# Links name files, so that the site works from disk without a web server.
use_directory_urls: false
strict: true
theme:
  name: material
  font: false  # The theme would fetch its fonts from the internet.
  features: [content.code.copy, navigation.tabs, navigation.sections, navigation.top]
  logo: assets/icon.svg  # build.py copies the console's.
  favicon: assets/icon.svg
  palette:  # site.css has the colours.
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Switch to the dark theme}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Switch to the light theme}
extra:
  generator: false
extra_css: [assets/site.css]
extra_javascript: [assets/copy.js, assets/moved.js, assets/search.js, assets/tables.js]
markdown_extensions:
  - attr_list
  - sane_lists  # A numbered list keeps its numbers.
  - tables
  - toc:
      permalink: true
  - pymdownx.highlight
  - pymdownx.superfences
