package sqldb

import (
	"database/sql"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
)

// urlTarget is a real database, to which a test connects with various URL parameters.
type urlTarget struct{ kind, host, database, user, password string }

func targetOf(t *testing.T, kind, dsn string) urlTarget {
	if kind == "postgresql" {
		u, err := url.Parse(dsn)
		require.NoError(t, err)
		password, _ := u.User.Password()
		return urlTarget{kind, u.Host, u.Path[1:], u.User.Username(), password}
	}
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	return urlTarget{kind, cfg.Addr, cfg.DBName, cfg.User, cfg.Passwd}
}

// byOtherName returns the target under a name that is not in its certificate.
func (d urlTarget) byOtherName() urlTarget {
	d.host = strings.Replace(d.host, "127.0.0.1", "localhost", 1)
	return d
}

func (d urlTarget) connect(t *testing.T, query string) (*sql.DB, []Notice, error) {
	u, err := ParseURL(d.kind, fmt.Sprintf("jdbc:%s://%s/%s?%s", d.kind, d.host, d.database, query), d.user, d.password)
	require.NoError(t, err)
	dsn, notices, err := u.Negotiate(t.Context())
	if err != nil {
		return nil, notices, err
	}
	db, err := u.dialect.open(dsn, time.Minute, nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxIdleConns(0) // each statement connects anew
	return db, notices, db.Ping()
}

// expect connects, and asks the database whether the session is encrypted. notice is a part of the only notice, or "".
func (d urlTarget) expect(t *testing.T, query string, encrypted bool, notice string) *sql.DB {
	t.Helper()
	db, notices, err := d.connect(t, query)
	require.NoError(t, err)
	question := "SHOW SESSION STATUS LIKE 'Ssl_cipher'"
	if d.kind == "postgresql" {
		question = "SELECT '', COALESCE(cipher,'') FROM pg_stat_ssl WHERE pid=pg_backend_pid()"
	}
	var name, cipher string
	require.NoError(t, db.QueryRow(question).Scan(&name, &cipher))
	require.Equal(t, encrypted, cipher != "")
	if notice == "" {
		require.Empty(t, notices)
		return db
	}
	require.Len(t, notices, 1)
	require.Contains(t, notices[0].Found, notice)
	return db
}

// running connects as a store does. The returned function connects again, and expects a notice, or none for "".
func (d urlTarget) running(t *testing.T, query string) (reconnect func(notice string) error) {
	u, err := ParseURL(d.kind, fmt.Sprintf("jdbc:%s://%s/%s?%s", d.kind, d.host, d.database, query), d.user, d.password)
	require.NoError(t, err)
	dsn, _, err := u.Negotiate(t.Context())
	require.NoError(t, err)
	var log strings.Builder
	connector, err := newConnector(u.dialect, Config{DSN: dsn, URL: u, Timeout: time.Minute, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err)
	return func(notice string) error {
		conn, err := connector.Connect(t.Context())
		require.Equal(t, notice == "", log.Len() == 0, log.String())
		require.Contains(t, log.String(), notice)
		require.Contains(t, fmt.Sprint(u.Notices()), notice)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}

func (d urlTarget) expectRefusal(t *testing.T, query, reason string) {
	t.Helper()
	_, _, err := d.connect(t, query)
	require.ErrorContains(t, err, reason)
}

func TestNegotiationWithMariaDB(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	a.Issue("db")
	ca := "&serverSslCert=" + a.Path("ca.crt")
	stranger := "&serverSslCert=" + testenv.NewAuthority(t).Path("ca.crt")
	server, dsn := testenv.OwnMariaDB(t, "--ssl-cert="+a.Path("db.crt"), "--ssl-key="+a.Path("db.key"))
	maria := targetOf(t, "mariadb", dsn)
	my := targetOf(t, "mysql", dsn)

	maria.expect(t, "", false, "")
	preferring := my.expect(t, "", true, "")
	demanding := maria.expect(t, "useSsl=true"+ca, true, "")
	maria.expect(t, "useSsl=true"+stranger, true, "unknown authority")
	maria.expect(t, "useSsl=true&serverSslCert=classpath:ca.pem", true, "classpath:ca.pem")
	maria.byOtherName().expect(t, "useSsl=true"+ca, true, "for any host name")
	my.byOtherName().expect(t, "sslMode=VERIFY_CA"+ca, true, "")
	my.byOtherName().expectRefusal(t, "sslMode=VERIFY_IDENTITY"+ca, "localhost")
	my.expectRefusal(t, "sslMode=VERIFY_CA"+stranger, "unknown authority")

	plain := my.running(t, "")
	verifying := maria.running(t, "useSsl=true"+ca)
	mandatory := my.running(t, "sslMode=REQUIRED")
	_, err := preferring.Exec("SET GLOBAL require_secure_transport = ON")
	require.NoError(t, err)
	require.NoError(t, plain(""))
	require.NoError(t, verifying(""))

	// Like an old server, this one offers TLS, but has no cipher in common with Go.
	server.Kill()
	require.Error(t, verifying(""), "an outage does not lower the level")
	server.AddOptions("--tls-version=TLSv1.2", "--ssl-cipher=ECDHE-ECDSA-AES128-CCM")
	server.Restart()
	my.expect(t, "", false, "the store uses no TLS")
	require.NoError(t, plain("the store uses no TLS"))
	require.NoError(t, verifying("the store uses no TLS"))
	require.Error(t, mandatory(""))

	server.Kill()
	server.AddOptions("--skip-ssl")
	server.Restart()
	require.NoError(t, preferring.Ping())
	require.ErrorIs(t, demanding.Ping(), mysql.ErrNoTLS, "the DSN itself never accepts less")
	my.expect(t, "", false, "")
	my.expect(t, "useSSL=true&requireSSL=true", false, "does not support TLS")
	my.expectRefusal(t, "sslMode=REQUIRED", "does not support TLS")
}

// MySQL generates a certificate that cannot be verified.
func TestNegotiationWithMySQL(t *testing.T) {
	t.Parallel()
	my := targetOf(t, "mysql", testenv.MySQL(t))
	my.expect(t, "", true, "")
	my.expect(t, "useSSL=false", false, "")
	my.expect(t, "requireSSL=true", true, "")
	my.expect(t, "verifyServerCertificate=true", true, "the store uses TLS without verification")
	my.password = "wrong"
	_, _, err := my.connect(t, "requireSSL=true")
	require.ErrorIs(t, err, storage.ErrLogin)
	require.False(t, mayBeCausedByTLS(err))
}

func TestNegotiationWithPostgreSQL(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	a.Issue("server")
	ca := "&sslrootcert=" + a.Path("ca.crt")
	server, dsn := testenv.OwnPostgreSQL(t)
	pg := targetOf(t, "postgresql", dsn)

	pg.expect(t, "ssl=true", false, "refused TLS")
	pg.expectRefusal(t, "sslmode=require", "refused TLS")
	db := pg.expect(t, "options=-c%20statement_timeout=90000", false, "")
	var timeout, dir string
	require.NoError(t, db.QueryRow("SELECT current_setting('statement_timeout'), current_setting('data_directory')").Scan(&timeout, &dir))
	require.Equal(t, "90s", timeout)

	info, err := os.Stat(dir)
	require.NoError(t, err)
	for _, name := range []string{"server.crt", "server.key"} { // the server's user must own its key
		text, err := os.ReadFile(a.Path(name))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
		require.NoError(t, os.Chown(filepath.Join(dir, name), int(info.Sys().(*syscall.Stat_t).Uid), -1))
	}
	server.Kill()
	server.AddOptions("-c", "ssl=on")
	server.Restart()
	demanding := pg.expect(t, "ssl=true"+ca, true, "")
	pg.expect(t, "ssl=true", true, "unknown authority")
	pg.expect(t, "ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory", true, "")
	pg.expectRefusal(t, "sslmode=verify-full", "unknown authority")
	several := pg
	several.host = testenv.FreeAddress(t) + "," + pg.host
	several.expect(t, "ssl=true"+ca, true, "")
	failingOver := several.running(t, "ssl=true"+ca)
	several.host += "," + pg.byOtherName().host
	several.expect(t, "ssl=true"+ca, true, "for any host name")

	server.Kill()
	server.AddOptions("-c", "ssl=off")
	server.Restart()
	require.NoError(t, failingOver("refused TLS"))
	require.ErrorContains(t, demanding.Ping(), "refused TLS", "the DSN itself never accepts less")
}
