package dialect

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strconv"
)

// Session runs AT's own statements: in phase one on the application's connection, in phase two on one of AT's.
type Session interface {
	// Query returns values as the driver gives them: text may be string or []byte, and numbers may be text.
	Query(ctx context.Context, query string, args ...any) ([][]any, error)
	// Exec returns the number of affected rows.
	Exec(ctx context.Context, query string, args ...any) (int64, error)
}

// WriteDeferrer is a Session that can send a write along with later statements.
type WriteDeferrer interface {
	// DeferWrite has the transaction fail, before it commits, unless the write affects count rows.
	DeferWrite(ctx context.Context, write Statement, count int64) error
}

// ExecExpecting is Session.Exec for a write that should affect count rows. A WriteDeferrer may send it later.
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

// Text converts a driver's text or number. NULL becomes "".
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

// Int converts a driver's integer.
func Int(v any) (int64, error) { return strconv.ParseInt(Text(v), 10, 64) }

// QueryText returns the first value of a query, or "" if there is no row.
func QueryText(ctx context.Context, s Session, query string, args ...any) (string, error) {
	rows, err := s.Query(ctx, query, args...)
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return Text(rows[0][0]), nil
}

// HashAnswer hashes the answer to a query, for a Fingerprint. It returns "" for a proxy, or
// another server that only speaks the language.
func HashAnswer(ctx context.Context, s Session, query string) string {
	answer, err := QueryText(ctx, s, query)
	if err != nil || answer == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(answer))
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}
