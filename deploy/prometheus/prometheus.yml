global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: mydatastore
    # Discovers all containers of the service `store`.
    dns_sd_configs:
      - names: [store]
        type: A
        port: 8101
        refresh_interval: 5s
    # Compose creates this user. Elsewhere: mydatastore user set --new-password NAME +mds.metrics
    basic_auth:
      username: compose-prometheus
      password_file: /monitoring/prometheus
