<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <!-- This file lets `mvn install` at the root of a clone install both jars of the Spring Boot starter. See docs/java.md. -->
  <groupId>io.github.qiao-tx</groupId>
  <artifactId>qiao</artifactId>
  <version>0-SNAPSHOT</version>
  <packaging>pom</packaging>

  <properties>
    <maven.install.skip>true</maven.install.skip>
  </properties>

  <modules>
    <module>java</module>
    <module>java/io-seata</module>
  </modules>
</project>
