package peers

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file detects different resource IDs that use the same PostgreSQL table. Such
// IDs become aliases, which means that a row locked under one ID also conflicts
// under the other.
//
// Connection pools on one PostgreSQL database have different resource IDs if their search paths differ. Usually they
// are tenants with a schema each, and share no tables. But the search path does not determine which tables a pool uses,
// because a statement may name any schema.
//
// Lock keys do show this, because they contain each table with its schema. Two resource IDs therefore become aliases as
// soon as one changes a table whose rows the other locks or reads. This happens before the request that reveals it is
// checked.

const (
	// maxTableUses limits the recorded pairs of a resource and a table. maxTableName limits the length of a table's
	// name, including its schema.
	maxTableUses = 1 << 17
	maxTableName = 140
	// ownTablePrefix is the name prefix of Qiao's own tables, such as the outbox. They are ignored, because transactions
	// only insert rows with unique keys into them.
	ownTablePrefix = "qiao_"
)

// tableUses records the tables that each resource has used. It has a separate lock, because lock requests read it.
type tableUses struct {
	mu sync.RWMutex
	// catalogs maps a resource ID to its latest ext.Sighting.Catalog, which identifies its PostgreSQL database.
	catalogs map[string]string
	// users maps a table's name, as it appears in lock keys, to the resources that have used the table.
	users map[string]map[string]tableUse
	count int
}

type tableUse struct {
	written bool
	// catalog is the resource's catalog at the time when this use was compared with the uses of other resources. A
	// database restart changes the catalog, and the next use is then compared again.
	catalog string
}

func (t *tableUses) setCatalog(resource, catalog string) {
	if catalog == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.catalogs == nil || len(t.catalogs) == maxSightings {
		t.catalogs = make(map[string]string) // Clients announce the catalogs that are still in use again.
	}
	t.catalogs[resource] = catalog
}

// record records that a resource uses a table. If this use is new, it returns the other resources of the same database
// whose uses conflict with it. Two uses conflict if at least one is a write.
func (t *tableUses) record(resource, table string, writes bool) (others []string) {
	t.mu.RLock()
	use, known := t.users[table][resource]
	coversAccess := use.written || !writes
	upToDate := known && use.catalog == t.catalogs[resource] && coversAccess
	t.mu.RUnlock()
	if upToDate {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.users == nil || t.count == maxTableUses {
		// Later requests record the tables that are still in use again.
		t.users = make(map[string]map[string]tableUse)
		t.count = 0
	}
	users := t.users[table]
	if users == nil {
		users = make(map[string]tableUse)
		t.users[strings.Clone(table)] = users
	}
	use, known = users[resource]
	if !known {
		t.count++
	}
	use = tableUse{written: use.written || writes, catalog: t.catalogs[resource]}
	users[strings.Clone(resource)] = use

	for other, otherUse := range users {
		if other == resource {
			continue
		}
		sameDatabase := use.catalog != "" && t.catalogs[other] == use.catalog
		if sameDatabase && (use.written || otherUse.written) {
			others = append(others, other)
		}
	}
	slices.Sort(others)
	return others
}

// NoteTables records that a resource writes or reads the tables of a lock key, such
// as "public.stock:1,2;public.orders:7". If other resources have a conflicting use
// of one of these tables in the same PostgreSQL database, they become its aliases.
// For each table that leads to a new alias, NoteTables returns a hazard, a warning
// to operators that earlier transactions may have been affected.
func (r *Registry) NoteTables(resource, lockKey string, writes bool) (hazards []ext.Hazard) {
	for group := range strings.SplitSeq(lockKey, ";") {
		table, _, named := strings.Cut(group, ":")
		if !named || len(table) > maxTableName {
			continue
		}
		withoutSchema := table[strings.LastIndexByte(table, '.')+1:]
		if strings.HasPrefix(withoutSchema, ownTablePrefix) {
			continue
		}
		others := r.tables.record(resource, table, writes)
		others = slices.DeleteFunc(others, func(other string) bool { return slices.Contains(r.Aliases(resource), other) })
		if len(others) == 0 {
			continue
		}
		r.mu.Lock()
		r.aliases.pair([]string{strings.Clone(resource)}, others)
		r.mu.Unlock()
		hazards = append(hazards, ext.Hazard{Kind: ext.HazardSharedTable, Table: strings.Clone(table), Cause: fmt.Sprintf(
			"%s and %s both use the table %s, and their row locks conflict only from now on; "+
				"unless they have the same undo_log, keep their names, and use that table through one of them",
			protocol.HideCredentials(others[0]), protocol.HideCredentials(resource), table)})
	}
	return hazards
}
