package peers

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	// maxSpellings limits the number of resource IDs that are recorded for one database address.
	maxSpellings = 4
	// maxAliases limits the aliases of a resource, and with them the extra lock checks of each request.
	maxAliases = 15
)

// aliases records which resource IDs refer to the same database, so that a row locked under one ID also conflicts under
// the others. Two IDs are aliases in either of these cases:
//   - They are spellings of one address. That is, they differ only in the JDBC driver, in a default port, or in the
//     letter case of the host.
//   - Their services have reported the same database identity.
//
// A pair is never forgotten, because a client's locks outlast its connection, and a database may report a different
// identity after a restart.
//
// The relation is not transitive, because an ID such as db:5432/app may refer to a different database in each
// namespace.
type aliases struct {
	others sync.Map // resource ID → []string of its aliases

	// The other fields are guarded by Registry.mu.

	// spellings maps a normalized address to the resource IDs that spell it.
	spellings map[database][]string
	// byIdentity maps a database identity, as reported in ext.Hello.Databases, to the resource IDs that have reported
	// it.
	names map[string][]string
	// pairCount is the number of pairs of aliases. It never exceeds maxSightings.
	pairs int
}

var jdbcURL = regexp.MustCompile(`^jdbc:(mysql|mariadb|postgresql)://([^/]+?)(?::(\d+))?/(.+)$`)

// addressOf normalizes a JDBC URL, so that all spellings of one address give the same result. It returns false if the
// resource ID is not a MySQL, MariaDB or PostgreSQL URL.
func addressOf(resource string) (database, bool) {
	url := jdbcURL.FindStringSubmatch(resource)
	if url == nil {
		return database{}, false
	}
	scheme, host, port, name := url[1], url[2], url[3], url[4]
	known := families[scheme]
	return database{family: known.family, host: strings.ToLower(host), port: cmp.Or(port, known.port), name: name}, true
}

// add records a resource ID, and pairs it with the earlier spellings of its address and with their aliases.
func (a *aliases) add(resource string) {
	d, ok := addressOf(resource)
	if !ok {
		return
	}
	all := a.spellings[d]
	if slices.Contains(all, resource) {
		return
	}
	tooManySpellings := len(all) == maxSpellings
	tooManyAddresses := all == nil && len(a.spellings) == MaxResources
	if tooManySpellings || tooManyAddresses {
		return
	}

	a.spellings[d] = append(all, resource)
	a.pair([]string{resource}, all)
	for _, spelling := range all {
		a.pair([]string{resource}, a.of(spelling))
	}
}

// locate records that a resource has reported databaseID, and pairs it with the other resources that have reported the
// same identity.
func (a *aliases) locate(resource, databaseID string) {
	all := a.names[databaseID]
	if databaseID == "" || slices.Contains(all, resource) || len(all) > maxAliases {
		return
	}
	if len(a.names) == maxSightings {
		clear(a.names) // Clients announce the identities that are still in use again.
	}
	a.names[databaseID] = append(all, resource)
	for _, other := range all {
		a.pair(a.spellingsOf(resource), a.spellingsOf(other))
	}
}

// spellingsOf returns all known spellings of a resource's address, including the resource ID itself.
func (a *aliases) spellingsOf(resource string) []string {
	if d, ok := addressOf(resource); ok && slices.Contains(a.spellings[d], resource) {
		return a.spellings[d]
	}
	return []string{resource}
}

// pair makes every ID in leftIDs an alias of every ID in rightIDs, and vice versa, as far as the limits allow.
func (a *aliases) pair(some, others []string) {
	for _, one := range some {
		for _, two := range others {
			ofOne := a.of(one)
			ofTwo := a.of(two)
			full := max(len(ofOne), len(ofTwo)) == maxAliases || a.pairs == maxSightings
			if one == two || full || slices.Contains(ofOne, two) {
				continue
			}
			a.others.Store(one, append(slices.Clip(ofOne), two))
			a.others.Store(two, append(slices.Clip(ofTwo), one))
			a.pairs++
		}
	}
}

// lookup returns the aliases of a resource. It needs no lock, because pair never modifies a list that it has stored.
func (a *aliases) of(resource string) []string {
	found, _ := a.others.Load(resource)
	others, _ := found.([]string)
	return others
}

// Aliases returns the other IDs of a resource's database. It covers all IDs that clients of any node have used since
// this node started. The caller must not modify the result.
func (r *Registry) Aliases(resourceID string) []string { return r.aliases.of(resourceID) }

// RememberDatabase records a resource for alias detection although no connected client serves it, because the resource
// may still have locks. databaseID may be empty.
func (r *Registry) RememberDatabase(resourceID, databaseID string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.aliases.add(resourceID)
	r.aliases.locate(resourceID, databaseID)
}
