# Limits for each partition, so that no sensor can exhaust the memory of the pods. See docs/operate/sizing.md.
config:
  input:
    limits: {max_series: 100000, max_entries: 1000000}
