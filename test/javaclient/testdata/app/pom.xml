<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.qiao</groupId>
  <artifactId>starting-service</artifactId>
  <version>1</version>
  <properties><seata.group>org.apache.seata</seata.group><seata.version>2.5.0</seata.version></properties>
  <dependencyManagement><dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-dependencies</artifactId><version>3.3.13</version><type>pom</type><scope>import</scope></dependency>
  </dependencies></dependencyManagement>
  <dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter</artifactId></dependency>
    <dependency><groupId>org.springframework</groupId><artifactId>spring-jdbc</artifactId></dependency>
    <dependency><groupId>${seata.group}</groupId><artifactId>seata-spring-boot-starter</artifactId><version>${seata.version}</version></dependency>
  </dependencies>
</project>
