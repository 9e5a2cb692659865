package sqlerr

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"strings"
)

// Transient reports whether a statement failed for a temporary reason: it was killed, timed out, lost its connection,
// or found the server overloaded. A transient error gives no information about the server's features, so code that
// probes for a feature must not conclude that the feature is absent.
//
// Unknown errors are not transient, because proxies and mocks reject unsupported statements with non-standard errors.
func Transient(err error) bool {
	if IsAny(err, context.Canceled, context.DeadlineExceeded, driver.ErrBadConn, sql.ErrConnDone, io.EOF, io.ErrUnexpectedEOF) {
		return true
	}
	var network interface{ Timeout() bool } // any net.Error, whether or not it is a timeout; this package may not import net
	if errors.As(err, &network) || Disconnected(err) || TooManyConnections(err) || LockTimeout(err) {
		return true
	}
	if MySQLNumber(err) == 1047 { // a Galera node that is not ready; from other servers it means "unknown command"
		return strings.Contains(err.Error(), "WSREP")
	}
	return errorClass{
		mysql: []uint16{
			1028, 1317, 1969, 3024, // killed, or over the time limit for statements
			1213,                         // deadlock
			1037, 1038, 1041, 1135, 1461, // out of memory, threads or prepared statements
			1152, 1158, 1159, 1160, 1161, 1184, // network errors that the server reports
			2002, 2003, 2006, 2013, // a proxy has lost its connection to the server
			9001, 9002, 9003, 9005, // ProxySQL or TiDB cannot reach a backend in time
		},
		states: []string{"40", "53", "57014"}, // transaction rolled back, out of resources, cancelled
		sqlite: []int{5, 6, 9, 261, 517, 773}, // SQLITE_BUSY, _LOCKED, _INTERRUPT, and the extended codes of _BUSY
	}.matches(err)
}
