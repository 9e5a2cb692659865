package redis

import (
	"fmt"
	"strconv"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// keys builds the names of the Redis keys. The SEATA_ names are Seata's (org.apache.seata.server.storage.redis), and
// the QIAO_ names are Qiao's additions. In Redis Cluster, prefix is a hash tag, which puts all keys in one shard.
// Otherwise it is empty.
type keys struct{ prefix string }

func (k keys) global(id int64) string        { return k.globals() + strconv.FormatInt(id, 10) }
func (k keys) globals() string               { return k.prefix + "SEATA_GLOBAL_" }
func (k keys) branch(id int64) string        { return k.branchNamed(strconv.FormatInt(id, 10)) }
func (k keys) branchNamed(id string) string  { return k.prefix + "SEATA_BRANCH_" + id }
func (k keys) branches(x string) string      { return k.prefix + "SEATA_BRANCHES_" + x }
func (k keys) openTransactions() string      { return k.prefix + "SEATA_BEGIN_TRANSACTIONS" }
func (k keys) row(row storage.RowKey) string { return k.rows() + string(row) }
func (k keys) rows() string                  { return k.prefix + "SEATA_ROW_LOCK_" }
func (k keys) locks(x string) string         { return k.prefix + "SEATA_GLOBAL_LOCK" + x }
func (k keys) status(s protocol.GlobalStatus) string {
	return k.prefix + "SEATA_STATUS_" + strconv.Itoa(int(s))
}

// live names the sorted set of the ids of unfinished transactions, in id order.
func (k keys) live() string { return k.prefix + "QIAO_LIVE" }

// due names the sorted set of transaction ids, scored by DueAt.
func (k keys) due() string { return k.prefix + "QIAO_DUE" }

// tombstones names the sorted set of the ids of finished transactions, whose
// outcomes are kept for a while. It is scored by tombstoneScore.
func (k keys) tombstones() string { return k.prefix + "QIAO_TOMBSTONES" }

// ids names the sorted set of worker ids, each scored by the highest sequence number
// that it is known to have used in an id. Each coordinator node leases a worker id,
// which is a part of every id that the node generates.
func (k keys) ids() string { return k.prefix + "QIAO_IDS" }

// counts names the counter for statistics. Its value is the number of branches times 2^32, plus the number of locks.
func (k keys) counts() string { return k.prefix + "QIAO_COUNTS" }

// workers names the hash that maps each worker id in use to "token address".
func (k keys) workers() string { return k.prefix + "QIAO_WORKERS" }

// leases returns the key prefix of the workers' leases. The value of a lease is the token of its holder.
func (k keys) leases() string          { return k.prefix + "QIAO_LEASE_" }
func (k keys) lease(worker int) string { return k.leases() + strconv.Itoa(worker) }

// leaseExpiries names the hash that maps worker ids to the expiry times of their leases, in Unix milliseconds. It is
// used when the lease keys have no TTL (see node.leaseWithoutTTL).
func (k keys) leaseExpiries() string { return k.prefix + "QIAO_LEASE_ENDS" }

// election names the hash in which the nodes elect an active node.
func (k keys) election() string { return k.prefix + "QIAO_ELECTION" }

// confirmed names a dummy key that is written before a WAIT, to check that the replicas have all earlier writes.
func (k keys) confirmed() string { return k.prefix + "QIAO_CONFIRMED" }

// notes names the hash of the notes (small records such as accounts) for which Seata
// has no key.
func (k keys) notes() string { return k.prefix + "QIAO_NOTES" }

// history names the hash with the content of the history's blocks. historyIndex names the sorted set that describes the
// blocks.
func (k keys) history() string      { return k.prefix + "QIAO_HISTORY" }
func (k keys) historyIndex() string { return k.prefix + "QIAO_HISTORY_INDEX" }

// namespaces returns the key prefix of Seata's hashes of transaction groups. Each namespace has one hash, which maps a
// group to the cluster that serves it (org.apache.seata.server.storage.redis.store.RedisVGroupMappingStoreManager).
func (k keys) namespaces() string { return k.prefix + "SEATA_NAMINGSERVER_NAMESPACE_" }

// member formats a transaction id as a member of the live and due sets. It pads the id with zeros, so that the lexical
// order equals the numeric order.
func member(id int64) string { return fmt.Sprintf("%019d", id) }

// tombstoneScore encodes a tombstone as a score: the expiry time in the high bits, and the outcome in the low bits.
func tombstoneScore(t *storage.Tombstone) int64 {
	expiresAt := min(max(t.ExpiresAt, 0), 1<<46) // The limit keeps the score exact: see tombstoneBits.
	outcome := int64(t.Outcome) & (1<<tombstoneBits - 1)
	return expiresAt<<tombstoneBits | outcome
}

// tombstoneBits is the number of bits for the outcome in a score. It is enough for every Seata status, and keeps the
// score below 2^53, up to which Redis's floating-point scores are exact.
const tombstoneBits = 6

// tombstoneOutcome extracts the outcome from a tombstone's score.
func tombstoneOutcome(score int64) protocol.GlobalStatus {
	return protocol.GlobalStatus(score & (1<<tombstoneBits - 1))
}
