# A complete Prometheus configuration for zeta-bft. To extend an existing one, copy the two entries below into it.
# Paths are relative to this file. Write the targets with:
#
#   zeta-bft targets > /etc/prometheus/zeta-bft/$(hostname).json

global:
  evaluation_interval: 15s

rule_files:
  - zeta-bft.rules.yml

scrape_configs:
  # The rules and the dashboard select this job name.
  - job_name: zeta-bft
    scrape_interval: 15s
    # A persona controls its wrapper's port.
    sample_limit: 20000
    file_sd_configs:
      - files:
          - zeta-bft/*.json
