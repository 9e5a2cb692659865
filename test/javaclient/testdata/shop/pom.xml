<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.qiao</groupId>
  <artifactId>shop</artifactId>
  <version>1</version>
  <!-- stack_test.go gives the versions, and chooses the profiles. -->
  <dependencyManagement><dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-dependencies</artifactId><version>${boot.version}</version><type>pom</type><scope>import</scope></dependency>
    <dependency><groupId>org.springframework.cloud</groupId><artifactId>spring-cloud-dependencies</artifactId><version>${cloud.version}</version><type>pom</type><scope>import</scope></dependency>
  </dependencies></dependencyManagement>
  <dependencies>
    <dependency><groupId>${seata.group}</groupId><artifactId>seata-spring-boot-starter</artifactId><version>${seata.starter.version}</version></dependency>
    <!-- Maven Central has no starter after 2.5.0, which needs commons-lang. -->
    <dependency><groupId>${seata.group}</groupId><artifactId>seata-all</artifactId><version>${seata.version}</version></dependency>
    <dependency><groupId>commons-lang</groupId><artifactId>commons-lang</artifactId><version>2.6</version></dependency>
    <!-- Seata writes its undo records with Jackson 2, which Spring Boot 4 no longer brings. -->
    <dependency><groupId>com.fasterxml.jackson.datatype</groupId><artifactId>jackson-datatype-jsr310</artifactId></dependency>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-web</artifactId></dependency>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-jdbc</artifactId></dependency>
    <dependency><groupId>org.springframework.cloud</groupId><artifactId>spring-cloud-starter-openfeign</artifactId></dependency>
    <dependency><groupId>org.mybatis</groupId><artifactId>mybatis</artifactId><version>3.5.19</version></dependency>
    <dependency><groupId>com.mysql</groupId><artifactId>mysql-connector-j</artifactId><version>8.0.33</version></dependency>
  </dependencies>
  <profiles>
    <profile><id>restclient</id><dependencies>
      <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-restclient</artifactId></dependency>
    </dependencies></profile>
    <profile><id>actuator</id><dependencies>
      <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-actuator</artifactId></dependency>
    </dependencies></profile>
    <profile><id>alibaba</id><dependencies>
      <dependency><groupId>com.alibaba.cloud</groupId><artifactId>spring-cloud-starter-alibaba-seata</artifactId><version>${alibaba.version}</version></dependency>
    </dependencies></profile>
    <profile><id>dynamic</id><dependencies>
      <dependency><groupId>com.baomidou</groupId><artifactId>dynamic-datasource-spring-boot${boot.major}-starter</artifactId><version>4.5.0</version></dependency>
      <dependency><groupId>com.alibaba</groupId><artifactId>druid</artifactId><version>1.2.27</version></dependency>
    </dependencies></profile>
    <profile><id>dubbo</id><dependencies>
      <dependency><groupId>org.apache.dubbo</groupId><artifactId>dubbo</artifactId><version>${dubbo.version}</version></dependency>
    </dependencies></profile>
    <profile><id>nacos</id><dependencies>
      <dependency><groupId>com.alibaba.nacos</groupId><artifactId>nacos-client</artifactId><version>${nacos.version}</version></dependency>
    </dependencies></profile>
  </profiles>
</project>
