package dialect

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// ProbeSession is a Session for finding out which features a server has. A probe may treat an error as "the feature is
// absent", but that is wrong if the statement was killed or lost its connection. ProbeSession remembers the first such
// transient failure, and its owner must check Err before it relies on the results.
type ProbeSession struct {
	Session
	err error
}

func (p *ProbeSession) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	rows, err := p.Session.Query(ctx, query, args...)
	p.recordIfTransient(query, err)
	return rows, err
}

func (p *ProbeSession) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	count, err := p.Session.Exec(ctx, query, args...)
	p.recordIfTransient(query, err)
	return count, err
}

func (p *ProbeSession) recordIfTransient(query string, err error) {
	if p.err == nil && sqlerr.Transient(err) {
		p.err = fmt.Errorf("the check of the server's features was interrupted at %.60q; open the data source again: %w", query, err)
	}
}

// Err returns the first transient failure, or nil.
func (p *ProbeSession) Err() error { return p.err }
