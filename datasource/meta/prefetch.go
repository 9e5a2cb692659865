package meta

import (
	"context"
	"errors"
	"slices"
)

// maxBatch bounds the queries of one round trip, so that they fit into any packet.
const maxBatch = 64

// batcher is a Queryer that can run several queries, in order, in one round trip. After errors.ErrUnsupported it has
// run none.
type batcher interface {
	QueryBatch(ctx context.Context, queries []string, args [][]any) ([][][]any, error)
}

// request is a query with its arguments.
type request struct {
	sql  string
	args []any
}

func (r request) equal(other request) bool {
	return r.sql == other.sql && slices.Equal(r.args, other.args)
}

func (r request) run(ctx context.Context, conn Queryer) ([][]any, error) {
	return conn.Query(ctx, r.sql, r.args...)
}

// prefetcher lets code that runs one query at a time share round trips. The code announces its queries with expect,
// and they all go out when it runs one of them. Each answer is used once. A wrong announcement costs only time.
type prefetcher struct {
	conn              Queryer
	expected, fetched []request
	// answers has the rows for each of fetched.
	answers [][][]any
	// overtaken is set once a query has run after others whose answers were still unused.
	overtaken bool
}

// prefetching returns conn itself if it is a prefetcher.
func prefetching(conn Queryer) *prefetcher {
	if p, ok := conn.(*prefetcher); ok {
		return p
	}
	return &prefetcher{conn: conn}
}

func (p *prefetcher) expect(requests ...request) {
	if _, ok := p.conn.(batcher); ok {
		p.expected = append(p.expected, requests...)
	}
}

func (p *prefetcher) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	r := request{query, args}
	for {
		if i := slices.IndexFunc(p.fetched, r.equal); i >= 0 {
			rows := p.answers[i]
			p.fetched, p.answers = slices.Delete(p.fetched, i, i+1), slices.Delete(p.answers, i, i+1)
			return rows, nil
		}
		p.overtaken = p.overtaken || len(p.fetched) > 0
		if !slices.ContainsFunc(p.expected, r.equal) {
			return r.run(ctx, p.conn)
		}
		if err := p.fetch(ctx); err != nil {
			return nil, err
		}
	}
}

// fetch sends the next batch. If the server refuses a query, all are left to run singly, so that the refusal reaches
// the code that knows what it means.
func (p *prefetcher) fetch(ctx context.Context) error {
	batch := p.expected[:min(len(p.expected), maxBatch)]
	queries, args := make([]string, len(batch)), make([][]any, len(batch))
	for i, r := range batch {
		queries[i], args[i] = r.sql, r.args
	}
	answers, err := p.conn.(batcher).QueryBatch(ctx, queries, args)
	if err == nil {
		p.expected, p.fetched, p.answers = p.expected[len(batch):], append(p.fetched, batch...), append(p.answers, answers...)
		return nil
	}
	if p.expected = nil; errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return unlessRefused(err)
}

// peek returns an answer that has been fetched, or nil, and does not use it up.
func (p *prefetcher) peek(r request) [][]any {
	if i := slices.IndexFunc(p.fetched, r.equal); i >= 0 {
		return p.answers[i]
	}
	return nil
}

// barrier drops the unused answers if a later query has overtaken them.
func (p *prefetcher) barrier() {
	if p.overtaken {
		p.fetched, p.answers, p.overtaken = nil, nil, false
	}
}
