<!-- What a Java coordinator needs, for Maven to fetch. 1.8.0 is the newest server on Maven Central. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.qiao</groupId>
  <artifactId>java-tc</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>io.seata</groupId><artifactId>seata-server</artifactId><version>1.8.0</version>
      <exclusions>
        <!-- A second binding of SLF4J beside logback. -->
        <exclusion><groupId>org.slf4j</groupId><artifactId>slf4j-log4j12</artifactId></exclusion>
      </exclusions>
    </dependency>
    <!-- For store.mode db. -->
    <dependency><groupId>com.mysql</groupId><artifactId>mysql-connector-j</artifactId><version>8.0.33</version></dependency>
    <dependency><groupId>org.postgresql</groupId><artifactId>postgresql</artifactId><version>42.7.4</version></dependency>
    <!-- What its logback was made for; a library asks for a newer one. -->
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-api</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
