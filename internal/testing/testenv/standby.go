package testenv

import "testing"

// PostgreSQLWithStandby starts a primary and a synchronous standby. It returns the primary's server, which the test may
// kill, and both DSNs. After a promotion, the standby commits without waiting for another server.
func PostgreSQLWithStandby(t testing.TB) (server *Server, primary, standby string) {
	t.Helper()
	server, primary = OwnPostgreSQL(t, "-c", "synchronous_commit=on", "-c", "synchronous_standby_names=*")
	return server, primary, postgreSQLStandby(t, primary)
}
