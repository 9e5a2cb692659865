package exec

import (
	"hash/maphash"
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
)

// statementsPerGeneration bounds the memory of a byStatement.
const statementsPerGeneration = 4096

// byStatement maps the hashes of statement texts to values. It forgets texts that have not been used recently, which then have
// the zero value again. It is safe for concurrent use.
type byStatement[V comparable] struct {
	mu     sync.Mutex
	values aging.Map[uint64, V]
}

var querySeed = maphash.MakeSeed()

func (s *byStatement[V]) get(statement string) V {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values.Get(maphash.String(querySeed, statement))
}

// update replaces the statement's value by the result of next, and returns the earlier value.
func (s *byStatement[V]) update(statement string, next func(V) V) (earlier V) {
	key := maphash.String(querySeed, statement)
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier = s.values.Get(key)
	if value := next(earlier); value != earlier {
		s.values.PutBounded(key, value, statementsPerGeneration)
	}
	return earlier
}

// swap is like update for a fixed value.
func (s *byStatement[V]) swap(statement string, value V) (earlier V) {
	return s.update(statement, func(V) V { return value })
}
