//go:build unix

package testenv

import (
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
)

// jdbc is a database as coordinators are told of it, ours and Java's.
type jdbc struct{ kind, url, user, password string }

// toJDBC translates a DSN as MariaDB, MySQL and PostgreSQL return it.
func toJDBC(dsn string) (jdbc, error) {
	if strings.HasPrefix(dsn, "postgres") {
		u, err := url.Parse(dsn)
		if err != nil {
			return jdbc{}, err
		}
		password, _ := u.User.Password()
		return jdbc{"postgresql", "jdbc:postgresql://" + u.Host + u.Path, u.User.Username(), password}, nil
	}
	cfg, err := mysql.ParseDSN(dsn)
	if err != nil {
		return jdbc{}, err
	}
	return jdbc{"mysql", "jdbc:mysql://" + cfg.Addr + "/" + cfg.DBName, cfg.User, cfg.Passwd}, nil
}

// forJava is the URL with which a Java program of the tests logs in. Druid would allow 10 seconds to connect and for each answer, which a
// busy machine can exceed.
func (db jdbc) forJava() string {
	options := url.Values{"user": {db.user}, "password": {db.password}, "connectTimeout": {"600000"}, "socketTimeout": {"600000"}}
	if db.kind == "mysql" {
		options.Set("useSSL", "false")
		options.Set("allowPublicKeyRetrieval", "true")
	}
	return db.url + "?" + options.Encode()
}

// JDBC returns the URL by which a Java program opens a database whose DSN is as MariaDB, MySQL or PostgreSQL return it.
func JDBC(t testing.TB, dsn string) string {
	t.Helper()
	db, err := toJDBC(dsn)
	if err != nil {
		t.Fatal(err)
	}
	return db.forJava()
}

// StoreFlags returns the flags of a coordinator of ours that keeps its transactions in a
// database, whose DSN is as MariaDB, MySQL or PostgreSQL return it.
func StoreFlags(t testing.TB, dsn string) []string {
	t.Helper()
	db, err := toJDBC(dsn)
	if err != nil {
		t.Fatal(err)
	}
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte(db.password+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{
		"--store-mode", "db", "--store-db-type", db.kind, "--store-db-url", db.url,
		"--store-db-user", db.user, "--store-db-password-file", password,
	}
}

// StoreFlags returns the flags of a coordinator of ours that keeps its transactions here.
func (s *RedisServer) StoreFlags() []string {
	host, port, _ := net.SplitHostPort(s.Addr()) // it has both
	return []string{"--store-mode", "redis", "--store-redis-single-host", host, "--store-redis-single-port", port}
}
