server:
  address: 127.0.0.1
spring:
  application:
    name: seata-server
console:
  user:
    username: seata
    password: seata
seata:
  security:
    secretKey: c2VjcmV0c2VjcmV0c2VjcmV0
    tokenValidityInMilliseconds: 1800000
    ignore:
      urls: /**
  store:
    mode: file
