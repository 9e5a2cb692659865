spring:
  application.name: plans-java
  main:
    banner-mode: "off"
  datasource.driver-class-name: com.mysql.cj.jdbc.Driver
dubbo:
  application:
    name: plans-java
    qos-enable: false
  registry.address: N/A
  protocols:
    dubbo: {name: dubbo, port: 20880}
    tri: {name: tri, port: 50051}
seata:
  application-id: plans-java
  tx-service-group: default_tx_group
  service.vgroup-mapping.default_tx_group: default
  registry.type: file
  config.type: file
logging.level:
  root: warn
  org.apache.seata: info
