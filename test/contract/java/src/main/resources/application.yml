# The test adds the addresses. Timeouts and retries keep the frameworks' defaults.
spring.main.banner-mode: "off"
server.shutdown: graceful
dubbo:
  application.qos-enable: false
  registry.address: N/A
seata:
  tx-service-group: default_tx_group
  service.vgroup-mapping.default_tx_group: default
logging:
  level.root: warn
  exception-conversion-word: "%ex{1}"
