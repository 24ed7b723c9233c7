paths:
  .github/workflows/suites.yml:
    # $SUITE has no word, one or two, so it must stay unquoted.
    ignore: [SC2086]
