spring:
  application.name: stock-service
  main.banner-mode: "off"
server:
  address: 127.0.0.1
  port: 0
mybatis-plus.global-config.banner: false
seata.service.vgroup-mapping.default_tx_group: default
---
spring.config.activate.on-profile: mybatis
spring.autoconfigure.exclude:
  - org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration
  - org.springframework.boot.autoconfigure.data.jpa.JpaRepositoriesAutoConfiguration
---
spring.config.activate.on-profile: jpa
spring.autoconfigure.exclude: com.baomidou.mybatisplus.autoconfigure.MybatisPlusAutoConfiguration
