// Package shared has the common code of stores that several coordinators share, storage/sqldb and storage/redis: the
// lease of a worker id, the division of work among nodes, the write queue, and the list of damaged transactions. Each
// store implements [Leases].
package shared
