//go:build unix

package system

import (
	"os/exec"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// The test databases have no certificate that could be verified. A server starts nevertheless, and says what to do.
func TestStoreURLWithAnUnmetDemand(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                      string
		database                  func(testing.TB) string
		demand, ignored, spelling string
	}{
		{"MariaDB", testenv.MariaDB, "useSSL=true&requireSSL=true", "trustCertificateKeyStorePassword", "sslMode=VERIFY_IDENTITY"},
		{"PostgreSQL", testenv.PostgreSQL, "ssl=true", "sslpassword", "sslmode=verify-full"},
	} {
		t.Run(c.name, func(t *testing.T) {
			flags := testenv.StoreFlags(t, c.database(t))
			value := func(flag string) *string { return &flags[slices.Index(flags, flag)+1] }
			*value("--store-db-url") += "?" + c.demand + "&" + c.ignored + "=" + secret
			server := testenv.Qiao(t, flags...)
			program := testenv.QiaoProgram(t)
			doctor, err := exec.Command(program, "doctor", "--server", server.Address()).CombinedOutput()
			require.NoError(t, err, "%s", doctor)
			server.Stop()
			copied, err := exec.Command(program, "store", "copy", "--to", "dir:"+t.TempDir(), "--from", *value("--store-db-url"),
				"--from-user", *value("--store-db-user"), "--from-password-file", *value("--store-db-password-file")).CombinedOutput()
			require.NoError(t, err, "%s", copied)
			for _, text := range []string{server.Log(), string(doctor), string(copied)} {
				require.Contains(t, text, "does not provide the TLS that store.db.url asks for")
				require.Contains(t, text, c.spelling)
				require.Contains(t, text, "may concern security: "+c.ignored)
				require.NotContains(t, text, secret)
			}
		})
	}
}

// Redis takes TLS from a configuration file. A URL that asks for it is refused, and never served without it.
func TestStoreURLOfRedisWithTLSIsRefused(t *testing.T) {
	t.Parallel()
	testenv.Integration(t)
	address := testenv.FreeAddress(t)
	for _, url := range []string{"rediss://app:" + secret + "@" + address, "redis://" + address + "?ssl=true&password=" + secret} {
		out, err := exec.Command(testenv.QiaoProgram(t), "store", "copy", "--from", url, "--to", "dir:"+t.TempDir()).CombinedOutput()
		require.Error(t, err)
		require.Contains(t, string(out), "--from: ")
		require.NotContains(t, string(out), secret)
	}
}
