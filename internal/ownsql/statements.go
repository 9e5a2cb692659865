package ownsql

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/internal/lru"
)

// maxCachedText limits the total length of a connection's cached statements. MariaDB keeps up to 200 bytes
// for each byte of a prepared statement's text.
const maxCachedText = 10 << 10

// Statements caches the prepared statements of one connection. The zero value is empty. It is not safe for concurrent use.
type Statements struct{ cache lru.Cache[*sql.Stmt] }

// Take returns a prepared statement, which the caller must give back with Put.
func (s *Statements) Take(ctx context.Context, conn *sql.Conn, text string) (*sql.Stmt, error) {
	if stmt, found := s.cache.Take(text); found {
		return stmt, nil
	}
	return conn.PrepareContext(ctx, text)
}

// Put caches a statement, or closes it if it is too long.
func (s *Statements) Put(text string, stmt *sql.Stmt) {
	if evicted, ok := s.cache.Put(text, stmt); ok {
		_ = evicted.Close()
	}
	s.shrink(maxCachedText)
}

// Close closes all statements. The cache can be used again.
func (s *Statements) Close() { s.shrink(0) }

func (s *Statements) shrink(textBytes int) {
	for _, evicted := range s.cache.Shrink(textBytes) {
		_ = evicted.Close()
	}
}
