package readset

import (
	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// entriesPerGeneration is the size limit of each generation of the aging maps in savePredictor. It keeps each map
	// to a few megabytes.
	entriesPerGeneration = 1 << 16
	// maxCountedReads is the number of reads at which a row's read and save counts are halved, so that they describe
	// its last 32 to 64 reads.
	maxCountedReads = 64
	// A query's callers queue for a row if it has been saved at least minSaves times, and at least once in readsPerSave
	// reads.
	minSaves     = 2
	readsPerSave = 4
	// maxUnsavedReads is the number of consecutive reads without a save after which readers stop queuing, whatever the
	// earlier counts are.
	maxUnsavedReads = 8
	// minNamedReads is the number of reads that a transaction name needs before its own counts are used, instead of the
	// counts of all names.
	minNamedReads = 4
	// maxQueuedRows limits the result of QueueFor, so that it fits into the headers
	// of a response.
	maxQueuedRows = 500
)

// savePredictor predicts which reads will be followed by a "save", an overwrite of
// the row by the same transaction. Of several concurrent transactions that load and
// save one row, all but one would be refused, to prevent a lost update. So such
// readers are asked to reserve the row, that is, to wait for their turn in the
// coordinator's lock queue. A wrong prediction costs a wait or a retry, but never
// loses an update.
type savePredictor struct {
	// counts is keyed by a hash of row and query. So a query that only lists a row does not queue because another query
	// loads and saves it. An ORM sends the same query text for many purposes, so each read is also counted under a
	// second key that includes the transaction's name.
	counts aging.Map[uint64, saveCounts]
	// refusals holds the rows for which recent transactions were refused. The retries of these transactions queue for
	// those rows, because they could otherwise fail forever.
	refusals aging.Map[refusal, bool]
}

// saveCounts holds how often a row was recently read by a query, and how often it was then saved.
type saveCounts struct{ reads, saves, readsSinceSave int32 }

// refusal identifies a row that a transaction was not allowed to overwrite.
type refusal struct {
	transaction int64
	row         uint64
}

// QueueFor returns the fingerprints (hashes of the primary keys) of the rows that
// the caller should reserve before it runs its query again. These are the rows that
// it is likely to overwrite, or all rows if c.Contended is set.
func (m *Memory) QueueFor(c Caller, read ext.CheckRead) (rows []uint64) {
	var known map[rowKey]*row
	if t := m.transactions[c.Transaction]; t != nil {
		known = t.rows
	}
	for _, table := range read.Tables {
		for _, values := range table.Rows {
			// The first element of values is the row's fingerprint.
			key, earlier := findByAlias(known, c, values[0])
			if earlier != nil || len(rows) == maxQueuedRows { // Only the first read of a row benefits from a reservation.
				continue
			}
			if m.predictor.refusals.Get(refusal{c.RetryOf, key.fingerprint}) {
				// Pass the refusal on to the next retry, in case this attempt fails on another row.
				m.predictor.noteRefusal(c.Transaction, key)
				rows = append(rows, key.fingerprint)
			} else if c.Contended || m.predictor.expectsSave(countKeysOf(key, read.Query, c.Name)) {
				rows = append(rows, key.fingerprint)
			}
		}
	}
	return rows
}

// countKeys holds the two keys in savePredictor.counts under which a read is counted: without and with the
// transaction's name.
type countKeys struct{ anyName, ownName uint64 }

func countKeysOf(key rowKey, query, name string) countKeys {
	anyName := key.fingerprint + xxhash.Sum64String(key.resource) + xxhash.Sum64String(query)
	return countKeys{anyName, anyName + xxhash.Sum64String(name)}
}

func (h *savePredictor) expectsSave(keys countKeys) bool {
	n := h.counts.Get(keys.ownName)
	if n.reads < minNamedReads { // The name is new, or is different for each transaction.
		n = h.counts.Get(keys.anyName)
	}
	savedOften := n.saves >= minSaves && n.saves*readsPerSave >= n.reads
	savedRecently := n.readsSinceSave < maxUnsavedReads
	return savedOften && savedRecently
}

func (h *savePredictor) noteRead(keys countKeys) {
	for _, key := range []uint64{keys.anyName, keys.ownName} {
		n := h.counts.Get(key)
		n.reads++
		n.readsSinceSave = min(n.readsSinceSave+1, maxUnsavedReads)
		if n.reads >= maxCountedReads {
			n.reads /= 2
			n.saves /= 2
		}
		h.counts.PutBounded(key, n, entriesPerGeneration)
	}
}

func (h *savePredictor) noteSave(keys countKeys) {
	for _, key := range []uint64{keys.anyName, keys.ownName} {
		n := h.counts.Get(key)
		n.saves++
		n.readsSinceSave = 0
		h.counts.PutBounded(key, n, entriesPerGeneration)
	}
}

func (h *savePredictor) noteRefusal(transaction int64, key rowKey) {
	h.refusals.PutBounded(refusal{transaction, key.fingerprint}, true, entriesPerGeneration)
}
