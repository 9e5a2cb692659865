# The command line gives the service as the profile, and coordinator, host, port and dsn. The order service also needs
# stock, account and points, the addresses of the others.
spring:
  application.name: shop-${spring.profiles.active}
  datasource.url: ${dsn}
seata.service:
  vgroup-mapping.default_tx_group: default
  grouplist.default: ${coordinator}
dubbo:
  application.qos-enable: false
  registry.address: N/A
  consumer.check: false # the others may start later
  # No registry says when a service is back, and Dubbo would not try it for a minute.
  connectivity.validation: false
---
spring.config.activate.on-profile: order
server:
  address: ${host:127.0.0.1}
  port: ${port}
---
spring.config.activate.on-profile: stock
spring.main.web-application-type: none
dubbo.protocol:
  name: dubbo
  host: ${host}
  port: ${port}
