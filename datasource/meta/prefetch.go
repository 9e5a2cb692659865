package meta

import (
	"context"
	"errors"
	"slices"
)

// maxBatch bounds the queries of one round trip, so that they fit into any packet.
const maxBatch = 64

// batcher is a Queryer that can run several queries, in order, in one round trip. With an error it may return the
// answers to those before the one that failed. errors.ErrUnsupported means that they have to run singly.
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

type response struct {
	request
	rows [][]any
	err  error
}

func (r request) answeredBy(a response) bool { return r.equal(a.request) }

// prefetcher lets code that runs one query at a time share round trips. The code announces its queries with expect,
// and they all go out when it runs one of them. Each answer is used once. A wrong announcement costs only time.
type prefetcher struct {
	conn     Queryer
	expected []request
	fetched  []response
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
		if i := slices.IndexFunc(p.fetched, r.answeredBy); i >= 0 {
			a := p.fetched[i]
			p.fetched = slices.Delete(p.fetched, i, i+1)
			return a.rows, a.err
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

// fetch sends the next batch. A refusal is kept as the answer to its query, for the code that knows what it means.
func (p *prefetcher) fetch(ctx context.Context) error {
	batch := p.expected[:min(len(p.expected), maxBatch)]
	queries, args := make([]string, len(batch)), make([][]any, len(batch))
	for i, r := range batch {
		queries[i], args[i] = r.sql, r.args
	}
	answers, err := p.conn.(batcher).QueryBatch(ctx, queries, args)
	if !errors.Is(err, errors.ErrUnsupported) && unlessRefused(err) != nil {
		return err
	}
	if err != nil && (len(answers) == 0 || len(answers) == len(batch)) { // a proxy may have refused the batch as a whole
		p.expected = nil
		return nil
	}
	for i, rows := range answers {
		p.fetched = append(p.fetched, response{request: batch[i], rows: rows})
	}
	if p.expected = p.expected[len(answers):]; err != nil {
		p.fetched, p.expected = append(p.fetched, response{request: p.expected[0], err: err}), p.expected[1:]
	}
	return nil
}

// batched runs a query as a batch of one, which saves the round trips of BEGIN or COMMIT.
func (p *prefetcher) batched(ctx context.Context, query string, args ...any) ([][]any, error) {
	p.expect(request{query, args})
	return p.Query(ctx, query, args...)
}

// peek returns an answer that has been fetched, or nil, and does not use it up.
func (p *prefetcher) peek(r request) [][]any {
	if i := slices.IndexFunc(p.fetched, r.answeredBy); i >= 0 {
		return p.fetched[i].rows
	}
	return nil
}

// announced reports whether a query is expected, or has an unused answer.
func (p *prefetcher) announced(r request) bool {
	return slices.ContainsFunc(p.expected, r.equal) || slices.ContainsFunc(p.fetched, r.answeredBy)
}

// barrier drops the unused answers if a later query has overtaken them.
func (p *prefetcher) barrier() {
	if p.overtaken {
		p.fetched, p.overtaken = nil, false
	}
}
