# Unit tests of the alerts that a healthy test cluster cannot exercise, for "promtool test rules".
rule_files: [../../../deploy/monitoring/rules.yml]
tests:
  - name: only a job with another name
    interval: 1m
    input_series:
      - {series: 'up{job="default/moldau"}', values: 1x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="MoldauNotScraped", alertstate="firing"})', eval_time: 10m, exp_samples: [{value: 1}]}
  - name: one partition is stuck while another advances
    interval: 1m
    input_series:
      - {series: 'kafka_topic_partition_current_offset{job="moldau", topic="t", partition="0"}', values: 0+100x30}
      - {series: 'kafka_topic_partition_current_offset{job="moldau", topic="t", partition="1"}', values: 0+100x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="stuck", topic="t", partition="0"}', values: 0+0x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="stuck", topic="t", partition="1"}', values: 0+100x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="slow", topic="t", partition="0"}', values: 0+10x30}
    promql_expr_test:
      - expr: count by (consumergroup) (ALERTS{alertname="MoldauConsumerGroupStalled", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{consumergroup="stuck"}', value: 1}]
