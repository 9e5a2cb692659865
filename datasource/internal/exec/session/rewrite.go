package session

import (
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Tree returns the structure of a statement, from a cache if possible.
func (s *Session) Tree(query string) (_ *sqlparse.Tree, err error) {
	t, cached := s.trees.Take(query)
	if !cached || t.Mode != s.QuoteMode() {
		t, err = sqlparse.TreeOf(s.Dialect.ID(), s.QuoteMode(), query)
		if err != nil {
			return nil, err
		}
	}
	s.trees.Put(query, t)
	return t, nil
}

// Rewrite returns the query to send in place of another.
type Rewrite func(dialect.Statement) (dialect.Statement, error)

// Rewriting calls work, and passes each query of Run and Query through rewrite meanwhile. rewrite may be nil.
func (s *Session) Rewriting(rewrite Rewrite, work func() error) error {
	s.rewrite = rewrite
	defer func() { s.rewrite = nil }()
	return work()
}

func (s *Session) rewritten(st dialect.Statement) (_ dialect.Statement, changed bool, _ error) {
	rewrite := s.rewrite
	if rewrite == nil {
		return st, false, nil
	}
	s.rewrite = nil // It may query the catalogue.
	defer func() { s.rewrite = rewrite }()
	replacement, err := rewrite(st)
	return replacement, replacement.SQL != st.SQL, err
}

// IsRewriting reports whether queries pass through a Rewrite.
func (s *Session) IsRewriting() bool { return s.rewrite != nil }
