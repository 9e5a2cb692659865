//go:build linux

package javatc

import (
	"bytes"
	"os"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// versions lists the client versions, oldest first. The last is the newest on Maven Central.
var versions = []string{"1.4.2", "1.5.2", "1.6.1", "1.8.0", "2.0.0", "2.2.0", "2.5.0", "2.6.0"}

// group returns the Maven group of a version, which is also the prefix of its Java packages. Seata moved to Apache with
// version 2.1.
func group(version string) string {
	if strings.HasPrefix(version, "1.") || version == "2.0.0" {
		return "io.seata"
	}
	return "org.apache.seata"
}

// driverFor returns the Maven coordinates of MySQL's JDBC driver for a client version. The connection pool of 1.4.2 cannot
// create XA connections with a newer driver.
func driverFor(version string) (group, artifact, driverVersion string) {
	if version == "1.4.2" {
		return "mysql", "mysql-connector-java", "8.0.11"
	}
	return "com.mysql", "mysql-connector-j", "8.0.33"
}

// classpath compiles the Java test program for a client version, and returns its class path.
func classpath(version string) (string, error) {
	pom, err := os.ReadFile("client/pom.xml")
	if err != nil {
		return "", err
	}
	driverGroup, driverArtifact, driverVersion := driverFor(version)
	libraries, err := testenv.MavenClasspath([]byte(strings.NewReplacer(
		"MYSQL_GROUP", driverGroup, "MYSQL_ARTIFACT", driverArtifact, "MYSQL_VERSION", driverVersion,
		"GROUP", group(version), "VERSION", version).Replace(string(pom))))
	if err != nil {
		return "", err
	}
	source, err := os.ReadFile("client/Client.java")
	if err != nil {
		return "", err
	}
	source = bytes.ReplaceAll(source, []byte("import org.apache.seata."), []byte("import "+group(version)+"."))
	jar, err := testenv.CompileJava(libraries, map[string][]byte{"Client.java": source}, "client/resources")
	return jar + ":" + libraries, err
}
