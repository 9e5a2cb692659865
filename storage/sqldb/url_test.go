package sqldb

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// enforcedDSN returns the DSN for a database that meets all demands of the URL. It does not connect.
func enforcedDSN(kind, address, user, password string) (string, error) {
	u, err := ParseURL(kind, address, user, password)
	if err != nil {
		return "", err
	}
	return u.dsn(u.hosts, u.demand.enforced)
}

func TestDSN(t *testing.T) {
	for _, c := range []struct{ kind, url, want string }{
		{"mysql", "jdbc:mysql://db:3307/seata?rewriteBatchedStatements=true", "u:p@tcp(db:3307)/seata?tls=preferred"},
		{"mysql", "jdbc:mysql://db/seata?useSSL=true&connectTimeout=1500", "u:p@tcp(db:3306)/seata?timeout=1.5s&tls=preferred"},
		{"mariadb", "jdbc:mariadb://[::1]/seata", "u:p@tcp([::1]:3306)/seata"},
		{"mariadb", "jdbc:mariadb://db:/seata", "u:p@tcp(db:3306)/seata"},
		{"mysql", "jdbc:mysql://db/seata?sslMode=VERIFY_CA", "u:p@tcp(db:3306)/seata?tls=true"},
		{"mariadb", "jdbc:mariadb://db/seata?sslMode=verify-full", "u:p@tcp(db:3306)/seata?tls=true"},
		{"mariadb", "jdbc:mariadb://db/seata?sslMode=trust", "u:p@tcp(db:3306)/seata?tls=skip-verify"},
		{"mariadb", "jdbc:mariadb://db/seata?sslMode=disable&useSSL=true", "u:p@tcp(db:3306)/seata"},
		{"postgresql", "jdbc:postgresql://db/seata?currentSchema=tc&ApplicationName=x&sslmode=require", "postgres://u:p@db:5432/seata?search_path=tc&sslmode=require"},
		{"postgresql", "postgres://db:1/seata", "postgres://u:p@db:1/seata"},
		{"postgresql", "jdbc:postgresql://a:1,b:2/seata?targetServerType=primary&connectTimeout=3", "postgres://u:p@a:1,b:2/seata?connect_timeout=3"},
		{"postgresql", "postgresql://a:1,[::1],[::2]:3,b/seata?target_session_attrs=read-write", "postgres://u:p@a:1,[::1]:5432,[::2]:3,b:5432/seata?target_session_attrs=read-write"},
	} {
		got, err := enforcedDSN(c.kind, c.url, "u", "p")
		require.NoError(t, err, c.url)
		require.Equal(t, c.want, got)
	}
	for _, c := range []struct{ kind, url, want string }{
		{"oracle", "jdbc:oracle://db/x", `"oracle"`},
		{"mysql", "jdbc:postgresql://db/x", "no URL for a database of type"},
		{"mysql", "jdbc:mysql://db", "want jdbc:mysql://host:port/database"},
		{"mysql", "jdbc:mysql://u:p@db/x", "settings of their own"},
		{"mysql", "jdbc:mysql://a,b/x", "several hosts"},
		{"postgresql", "jdbc:postgresql://a,,b/x", "want jdbc:postgresql://host:port/database"},
		{"postgresql", "jdbc:postgresql://a:x,b/x", "invalid port"},
		{"postgresql", "jdbc:postgresql://a,b?x=/y", "want jdbc:postgresql://host:port/database"},
		{"postgresql", "jdbc:postgresql://u:secret,secret@a,b/x", "settings of their own"},
		{"mysql", "jdbc:mysql://db/x?socketTimeout=soon", "want milliseconds"},
		{"mysql", "jdbc:mysql://db/x?sslMode=always", "want REQUIRED"},
		{"mysql", "jdbc:mysql://db/x?sslMode=VERIFY_CA&serverSslCert=none.pem", "none.pem"},
		{"mysql", "jdbc:mysql://db/x?useSSL=true&sslcert=a.crt&sslkey=a.key", "add sslMode=VERIFY_IDENTITY"},
		{"mysql", "jdbc:mysql://db/%zz", "URL of the database"},
		{"mysql", "db:3306/seata", "want jdbc:mysql://host:port/database"},
		{"mysql", "", "want jdbc:mysql://host:port/database"},
	} {
		_, err := enforcedDSN(c.kind, c.url, "u", "p")
		require.ErrorIs(t, err, ErrConfig, c.url)
		require.ErrorContains(t, err, c.want)
		require.NotContains(t, err.Error(), "secret")
	}
}

func parseWithQuery(t *testing.T, kind, query string) *URL {
	u, err := ParseURL(kind, "jdbc:"+kind+"://db/seata?"+query, "u", "p")
	require.NoError(t, err, query)
	return u
}

func TestURLDemandsAndIgnoredParameters(t *testing.T) {
	t.Setenv("PGSSLMODE", "")
	for _, c := range []struct {
		kind, query               string
		minimum, enforced, wanted tlsLevel
		ignored                   string
	}{
		{"mysql", "", tlsOff, tlsPreferred, tlsPreferred, ""},
		{"mysql", "useSSL=false&allowPublicKeyRetrieval=true&useUnicode=true", tlsOff, tlsOff, tlsOff, ""},
		{"mysql", "useSSL=true", tlsPreferred, tlsPreferred, tlsVerifyCA, ""},
		{"mysql", "useSSL=true&requireSSL=true", tlsPreferred, tlsRequired, tlsVerifyCA, ""},
		{"mysql", "useSSL=true&requireSSL=true&verifyServerCertificate=false", tlsPreferred, tlsRequired, tlsRequired, ""},
		{"mysql", "requireSSL=yes", tlsOff, tlsRequired, tlsRequired, ""},
		{"mysql", "verifyServerCertificate=TRUE", tlsOff, tlsVerifyCA, tlsVerifyCA, ""},
		{"mysql", "useSSL=false&requireSSL=true", tlsOff, tlsOff, tlsOff, "requireSSL useSSL"},
		{"mysql", "sslMode=REQUIRED&useSSL=true&serverSslCert=a", tlsRequired, tlsRequired, tlsRequired, "serverSslCert"},
		{"mysql", "sslMode=DISABLED&sslMode=REQUIRED", tlsOff, tlsRequired, tlsRequired, ""},
		{"mysql", "sslMode=REQUIRED&sslMode=DISABLED", tlsRequired, tlsRequired, tlsRequired, ""},
		{"mysql", "sslmode=require&tls=true&allowPublicKeyRetrieval=false", tlsOff, tlsPreferred, tlsPreferred, "allowPublicKeyRetrieval sslmode tls"},
		{"mariadb", "", tlsOff, tlsOff, tlsOff, ""},
		{"mariadb", "useSsl", tlsOff, tlsVerifyHost, tlsVerifyHost, ""},
		{"mariadb", "useSSL=true&trustServerCertificate=true", tlsPreferred, tlsRequired, tlsRequired, ""},
		{"mariadb", "useSsl=1&disableSslHostnameVerification=true", tlsOff, tlsVerifyCA, tlsVerifyCA, ""},
		{"mariadb", "sslmode=verify-full&keyStore=a&unheardOf", tlsOff, tlsVerifyHost, tlsVerifyHost, "keyStore unheardOf"},
		{"mariadb", "sslMode=disable&useSSL=true", tlsOff, tlsOff, tlsOff, "useSSL"},
		{"postgresql", "ssl=false", tlsPreferred, tlsPreferred, tlsPreferred, ""},
		{"postgresql", "ssl", tlsPreferred, tlsVerifyHost, tlsVerifyHost, ""},
		{"postgresql", "ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory", tlsPreferred, tlsRequired, tlsRequired, ""},
		{"postgresql", "ssl=true&sslmode=VERIFY-CA", tlsVerifyCA, tlsVerifyCA, tlsVerifyCA, ""},
		{"postgresql", "ssl=true&sslmode=disable", tlsOff, tlsOff, tlsOff, "ssl"},
		{"postgresql", "sslMode=require&channelBinding=require&password=a", tlsPreferred, tlsPreferred, tlsPreferred, "channelBinding password sslMode"},
	} {
		u := parseWithQuery(t, c.kind, c.query)
		require.Equal(t, tlsDemand{minimum: c.minimum, enforced: c.enforced, wanted: c.wanted}, u.demand, "%s %s", c.kind, c.query)
		require.Equal(t, c.ignored, strings.Join(u.parameters.ignored(), " "), "%s %s", c.kind, c.query)
	}
	t.Setenv("PGSSLMODE", "verify-full")
	require.Equal(t, tlsVerifyHost, parseWithQuery(t, "postgresql", "ssl=true").demand.minimum)
}

func TestURLWithABadEncodingIsReported(t *testing.T) {
	for _, query := range []string{"useUnicode=true&amp;requireSSL=true", "password=%secret", "useUnicode=#&sslMode=REQUIRED"} {
		notices := parseWithQuery(t, "mysql", query).parameterNotices()
		require.Len(t, notices, 1, query)
		require.Contains(t, notices[0].Found, "not properly encoded")
		require.NotContains(t, notices[0].Found, "secret")
	}
}

func TestURLParametersReachTheDriverUnchanged(t *testing.T) {
	for _, c := range []struct{ query, name, want string }{
		{"options=-c%20statement_timeout=90000", "options", "-c statement_timeout=90000"},
		{"options=-c+TimeZone%3DUTC%2B8", "options", "-c TimeZone=UTC+8"},
		{"options=--TimeZone=UTC+8", "options", "--TimeZone=UTC+8"},
		{"currentSchema=a+b,%20c", "search_path", "a+b, c"},
		{"application_name=a b%26%3B%25%23", "application_name", "a b&;%#"},
	} {
		dsn, err := enforcedDSN("postgresql", "jdbc:postgresql://db/seata?"+c.query, "u", "p +@/")
		require.NoError(t, err)
		cfg, err := pgconn.ParseConfig(dsn)
		require.NoError(t, err)
		require.Equal(t, c.want, cfg.RuntimeParams[c.name])
		require.Equal(t, "p +@/", cfg.Password)
	}
}
