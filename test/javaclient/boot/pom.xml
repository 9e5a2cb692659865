<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.qiao</groupId>
  <artifactId>boot-service</artifactId>
  <version>1</version>
  <properties><maven.compiler.source>17</maven.compiler.source><maven.compiler.target>17</maven.compiler.target>
    <seata.version>2.6.0</seata.version></properties>
  <dependencyManagement><dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-dependencies</artifactId><version>3.5.6</version><type>pom</type><scope>import</scope></dependency>
  </dependencies></dependencyManagement>
  <!-- Spring Boot chooses the versions of the pool, of Jackson and of the drivers. -->
  <dependencies>
    <dependency><groupId>org.apache.seata</groupId><artifactId>seata-spring-boot-starter</artifactId><version>2.5.0</version></dependency>
    <!-- Maven Central has no later release of the starter, which needs commons-lang. -->
    <dependency><groupId>org.apache.seata</groupId><artifactId>seata-all</artifactId><version>${seata.version}</version></dependency>
    <dependency><groupId>commons-lang</groupId><artifactId>commons-lang</artifactId><version>2.6</version></dependency>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-jdbc</artifactId></dependency>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-json</artifactId></dependency>
    <dependency><groupId>com.mysql</groupId><artifactId>mysql-connector-j</artifactId></dependency>
    <dependency><groupId>org.mariadb.jdbc</groupId><artifactId>mariadb-java-client</artifactId></dependency>
    <dependency><groupId>org.postgresql</groupId><artifactId>postgresql</artifactId></dependency>
  </dependencies>
</project>
