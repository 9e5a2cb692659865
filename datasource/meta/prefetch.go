package meta

import (
	"context"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// maxBatch is the maximum number of queries in one round trip. It keeps a batch within any packet size limit.
const maxBatch = 64

// batcher is implemented by Queryers that can run several queries, in order, in one round trip. Along with an error,
// QueryBatch may return the results of the queries before the failed query. errors.ErrUnsupported means that the
// queries must be run individually.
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

// response is the result of a prefetched request.
type response struct {
	request
	rows [][]any
	err  error
}

func (r request) answeredBy(resp response) bool { return r.equal(resp.request) }

// prefetcher is a Queryer that saves round trips for code that runs one query at a time. The code announces its future
// queries with expect. When it runs one of them, the prefetcher sends the announced queries as a batch, and keeps the
// other results for later calls. Each result is used once. Announcing a query that is never run costs only time.
type prefetcher struct {
	conn Queryer
	// expected holds the announced queries that have not been sent, and fetched
	// holds the results that have not been used.
	expected []request
	fetched  []response
	// fetchedOutdated is set once a query has been sent while prefetched results were still unused. The prefetched
	// results are then older than that query's result. See barrier.
	fetchedOutdated bool
}

// prefetching wraps conn in a prefetcher, unless it already is one.
func prefetching(conn Queryer) *prefetcher {
	if p, ok := conn.(*prefetcher); ok {
		return p
	}
	return &prefetcher{conn: conn}
}

// expect announces queries that will be run. It does nothing if the connection cannot send batches.
func (p *prefetcher) expect(requests ...request) {
	if _, ok := p.conn.(batcher); ok {
		p.expected = append(p.expected, requests...)
	}
}

func (p *prefetcher) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	r := request{query, args}
	for {
		if i := slices.IndexFunc(p.fetched, r.answeredBy); i >= 0 {
			fetched := p.fetched[i]
			p.fetched = slices.Delete(p.fetched, i, i+1)
			return fetched.rows, fetched.err
		}
		p.fetchedOutdated = p.fetchedOutdated || len(p.fetched) > 0
		if !slices.ContainsFunc(p.expected, r.equal) {
			return r.run(ctx, p.conn)
		}
		if err := p.fetch(ctx); err != nil {
			return nil, err
		}
	}
}

// fetch sends the next batch of expected queries. If the server refuses one query, the error is stored as that query's
// result, so that the code which runs the query can handle it.
func (p *prefetcher) fetch(ctx context.Context) error {
	batch := p.expected[:min(len(p.expected), maxBatch)]
	queries := make([]string, len(batch))
	args := make([][]any, len(batch))
	for i, r := range batch {
		queries[i] = r.sql
		args[i] = r.args
	}
	answers, err := p.conn.(batcher).QueryBatch(ctx, queries, args)
	const tooManyPrepared = 1461 // single queries may need no prepared statement
	cannotBatch := errors.Is(err, errors.ErrUnsupported) || sqlerr.MySQLNumber(err) == tooManyPrepared
	if !cannotBatch && ignoreRefusal(err) != nil {
		return err
	}
	// If the error cannot be attributed to one query, give up batching. Query then
	// runs the queries individually.
	if err != nil && (len(answers) == 0 || len(answers) == len(batch)) { // a proxy may have refused the batch as a whole
		p.expected = nil
		return nil
	}
	for i, rows := range answers {
		p.fetched = append(p.fetched, response{request: batch[i], rows: rows})
	}
	p.expected = p.expected[len(answers):]
	if err != nil { // The error belongs to the first query that has no result.
		p.fetched = append(p.fetched, response{request: p.expected[0], err: err})
		p.expected = p.expected[1:]
	}
	return nil
}

// queryInBatch runs a query as part of a batch, even if it is the only query. BEGIN or COMMIT can then share its round trip.
func (p *prefetcher) queryInBatch(ctx context.Context, query string, args ...any) ([][]any, error) {
	p.expect(request{query, args})
	return p.Query(ctx, query, args...)
}

// peek returns the prefetched result of a query without consuming it, or nil if there is none.
func (p *prefetcher) peek(r request) [][]any {
	if i := slices.IndexFunc(p.fetched, r.answeredBy); i >= 0 {
		return p.fetched[i].rows
	}
	return nil
}

// announced reports whether a query is waiting to be fetched, or has an unused result.
func (p *prefetcher) announced(r request) bool {
	return slices.ContainsFunc(p.expected, r.equal) || slices.ContainsFunc(p.fetched, r.answeredBy)
}

// barrier discards the unused results if another query has been sent after them. Results that are used after the
// barrier are thus never older than results used before it.
func (p *prefetcher) barrier() {
	if p.fetchedOutdated {
		p.fetched = nil
		p.fetchedOutdated = false
	}
}
