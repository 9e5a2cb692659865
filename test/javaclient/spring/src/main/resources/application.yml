spring:
  application.name: spring-service
  main.banner-mode: "off"
  datasource.driver-class-name: com.mysql.cj.jdbc.Driver
server:
  address: 127.0.0.1
  port: 0
seata:
  application-id: spring-service
  tx-service-group: default_tx_group
  service.vgroup-mapping.default_tx_group: default
  registry.type: file
  config.type: file
