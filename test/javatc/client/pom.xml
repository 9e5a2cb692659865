<!-- What the client of one version needs; GROUP, VERSION and the driver's are filled in. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.qiao</groupId>
  <artifactId>compat-client</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>GROUP</groupId><artifactId>seata-all</artifactId><version>VERSION</version></dependency>
    <dependency><groupId>MYSQL_GROUP</groupId><artifactId>MYSQL_ARTIFACT</artifactId><version>MYSQL_VERSION</version></dependency>
    <dependency><groupId>org.mariadb.jdbc</groupId><artifactId>mariadb-java-client</artifactId><version>2.7.12</version></dependency>
    <dependency><groupId>com.fasterxml.jackson.core</groupId><artifactId>jackson-databind</artifactId><version>2.15.2</version></dependency>
    <dependency><groupId>com.fasterxml.jackson.datatype</groupId><artifactId>jackson-datatype-jsr310</artifactId><version>2.15.2</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-api</artifactId><version>1.7.36</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
