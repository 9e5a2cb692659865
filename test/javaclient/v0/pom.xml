<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.qiao</groupId>
  <artifactId>java-peer-v0</artifactId>
  <version>1</version>
  <dependencies>
    <!-- The last release that speaks frames of version 0. -->
    <dependency><groupId>io.seata</groupId><artifactId>seata-all</artifactId><version>0.6.1</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
