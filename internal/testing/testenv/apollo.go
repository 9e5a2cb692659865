package testenv

import (
	"database/sql"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"testing"
)

// ApolloVariable names the environment variable that holds the path of Apollo's apollo-configservice.jar, version 2.0
// or later. No package registry offers this jar, so the Apollo tests run only if the developer provides it.
const ApolloVariable = "QIAO_TEST_APOLLO"

// ApolloServer is an Apollo config service that belongs to one test, which may kill it.
type ApolloServer struct {
	*Server
	address string
	db      *sql.DB
}

// Apollo starts a config service for this test alone, backed by a MariaDB database.
// If ApolloVariable is not set, the test is skipped, or fails in CI (see Missing).
func Apollo(t testing.TB) *ApolloServer {
	t.Helper()
	Integration(t)
	jar := os.Getenv(ApolloVariable)
	if jar == "" {
		Missing(t, "Apollo", "download Apollo's release, or build it, and name its apollo-configservice.jar in "+ApolloVariable)
	}
	dsn := MariaDB(t)
	database, err := toJDBC(dsn)
	if err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("mysql", dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	// Apollo creates its tables itself (ddl-auto), but MariaDB rejects the default values that Apollo declares for
	// these columns. So create the columns first.
	for _, table := range []string{"App", "ServerConfig", "AppNamespace", "AccessKey", "GrayReleaseRule", "Release"} {
		if _, err := db.Exec("CREATE TABLE `" + table + "` (Id BIGINT AUTO_INCREMENT PRIMARY KEY, IsDeleted BIT, IsPublic BIT, IsEnabled BIT, IsAbandoned BIT)"); err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "qiao-apollo-")
	if err != nil {
		t.Fatal(err)
	}
	s := &ApolloServer{newTestServer(t, "Apollo", dir), FreeAddress(t), db}
	_, port, err := net.SplitHostPort(s.address)
	if err != nil {
		t.Fatal(err)
	}
	s.command = []string{
		"java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Duser.home=" + dir, "-Dapollo_profile=github,database-discovery",
		"-jar", jar, "--server.address=127.0.0.1", "--server.port=" + port, "--logging.file.name=" + filepath.Join(dir, "apollo.log"),
		"--spring.datasource.url=" + database.url + "?useSSL=false&allowPublicKeyRetrieval=true",
		"--spring.datasource.username=" + database.user, "--spring.datasource.password=" + database.password,
		"--spring.jpa.hibernate.ddl-auto=update", "--spring.sql.init.mode=never",
		"--long.polling.timeout=1", // seconds
	}
	s.await = httpOKWaiter("http://" + s.address + "/health")
	s.start()
	return s
}

// Addr returns the host:port of the server. It stays the same after Kill and Restart.
func (s *ApolloServer) Addr() string { return s.address }

// exec executes an SQL statement on Apollo's database, and fails the test on an error.
func (s *ApolloServer) exec(statement string, values ...any) {
	s.t.Helper()
	if _, err := s.db.Exec(statement, values...); err != nil {
		s.t.Fatalf("%s: %v", statement, err)
	}
}

// Release publishes the items of a namespace in the application's "default" cluster. Like Apollo's admin service, it
// inserts a release and a message that notifies the config services.
func (s *ApolloServer) Release(application, namespace string, items map[string]string) {
	s.t.Helper()
	text, err := json.Marshal(items)
	if err != nil {
		s.t.Fatal(err)
	}
	s.exec("INSERT INTO `Release` (ReleaseKey, Name, Comment, AppId, ClusterName, NamespaceName, Configurations, IsAbandoned, IsDeleted, DeletedAt, "+
		"DataChange_CreatedBy, DataChange_CreatedTime) VALUES (UUID(), 'test', '', ?, 'default', ?, ?, 0, 0, 0, 'test', NOW())", application, namespace, text)
	s.exec("INSERT INTO ReleaseMessage (Message, DataChange_LastTime) VALUES (?, NOW())", application+"+default+"+namespace)
}

// AccessKey requires clients to know the secret in order to read the application's settings. It takes effect after a
// second or two.
func (s *ApolloServer) AccessKey(application, secret string) {
	s.t.Helper()
	s.exec("INSERT INTO AccessKey (AppId, Secret, Mode, IsEnabled, IsDeleted, DeletedAt, DataChange_CreatedBy, DataChange_CreatedTime, DataChange_LastTime) "+
		"VALUES (?, ?, 0, 1, 0, 0, 'test', NOW(), NOW())", application, secret)
}

// Forget removes all releases. It may be called while the server is running.
func (s *ApolloServer) Forget() {
	s.t.Helper()
	s.exec("DELETE FROM `Release`")
	s.exec("DELETE FROM ReleaseMessage")
}
