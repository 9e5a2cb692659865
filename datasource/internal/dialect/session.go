package dialect

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strconv"
)

// Session runs the statements that AT itself generates. In phase one it is the application's connection, and in phase
// two it is one of AT's internal connections.
type Session interface {
	// Query returns values as the driver gives them: text may be string or []byte, and numbers may be text.
	Query(ctx context.Context, query string, args ...any) ([][]any, error)
	// Exec returns the number of affected rows.
	Exec(ctx context.Context, query string, args ...any) (int64, error)
}

// WriteDeferrer is a Session that can send a write along with later statements.
type WriteDeferrer interface {
	// DeferWrite queues a write. If the write does not affect exactly count rows, the transaction fails before it
	// commits.
	DeferWrite(ctx context.Context, write Statement, count int64) error
}

// ExecExpecting runs a write that should affect count rows, and returns the number of affected rows. If s is a
// WriteDeferrer, the write may be sent later. ExecExpecting then returns count, and a mismatch fails the transaction.
func ExecExpecting(ctx context.Context, s Session, write Statement, count int64) (int64, error) {
	if d, ok := s.(WriteDeferrer); ok {
		return count, d.DeferWrite(ctx, write, count)
	}
	return s.Exec(ctx, write.SQL, write.Args...)
}

// Statement is SQL with its arguments.
type Statement struct {
	SQL  string
	Args []any
}

// Text converts a text or number from a driver to a string. NULL becomes "".
func Text(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case []byte:
		return string(v)
	case nil:
		return ""
	}
	return fmt.Sprint(v)
}

// Int converts an integer from a driver, which may arrive as text, to an int64.
func Int(v any) (int64, error) { return strconv.ParseInt(Text(v), 10, 64) }

// QueryText returns the first value of a query, or "" if there is no row.
func QueryText(ctx context.Context, s Session, query string, args ...any) (string, error) {
	rows, err := s.Query(ctx, query, args...)
	if err != nil {
		return "", err
	}
	if len(rows) == 0 {
		return "", nil
	}
	return Text(rows[0][0]), nil
}

// HashAnswer runs a query and returns a hash of its first value, for use in a Fingerprint. It returns "" if the query
// fails or returns nothing, as it may on a proxy or on a server that is only compatible.
func HashAnswer(ctx context.Context, s Session, query string) string {
	value, err := QueryText(ctx, s, query)
	if err != nil || value == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(value))
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}
