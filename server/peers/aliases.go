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

// aliases records which resource IDs refer to the same database, so that a row
// locked under one ID also conflicts under the others. A resource ID is the name
// under which a client registers a database, usually its JDBC URL. Two IDs are
// aliases in either of these cases:
//   - They are spellings of one address. That is, they differ only in the JDBC driver, in a default port, or in the
//     letter case of the host.
//   - Their services have reported the same database identity, a value that they read from the database itself.
//
// A pair is never forgotten, because a client's locks outlast its connection, and a database may report a different
// identity after a restart.
//
// The relation is not transitive, because an ID such as db:5432/app may refer to a
// different database in each Kubernetes namespace.
type aliases struct {
	byResource sync.Map // resource ID → []string of its aliases

	// The other fields are guarded by Registry.mu.

	// spellings maps a normalized address to the resource IDs that spell it.
	spellings map[database][]string
	// byIdentity maps a database identity, as reported in ext.Hello.Databases, to the resource IDs that have reported
	// it.
	byIdentity map[string][]string
	// pairCount is the number of pairs of aliases. It never exceeds maxSightings.
	pairCount int
}

// jdbcURL captures the scheme, the host, the optional port and the database name.
var jdbcURL = regexp.MustCompile(`^jdbc:(mysql|mariadb|postgresql)://([^/]+?)(?::(\d+))?/(.+)$`)

// addressOf normalizes a JDBC URL, so that all spellings of one address give the same result. It returns false if the
// resource ID is not a MySQL, MariaDB or PostgreSQL URL.
func addressOf(resource string) (database, bool) {
	match := jdbcURL.FindStringSubmatch(resource)
	if match == nil {
		return database{}, false
	}
	scheme, host, port, name := match[1], match[2], match[3], match[4]
	known := families[scheme]
	return database{family: known.family, host: strings.ToLower(host), port: cmp.Or(port, known.port), name: name}, true
}

// add records a resource ID, and pairs it with the earlier spellings of its address and with their aliases.
func (a *aliases) add(resource string) {
	address, ok := addressOf(resource)
	if !ok {
		return
	}
	spellings := a.spellings[address]
	if slices.Contains(spellings, resource) {
		return
	}
	tooManySpellings := len(spellings) == maxSpellings
	tooManyAddresses := spellings == nil && len(a.spellings) == MaxResources
	if tooManySpellings || tooManyAddresses {
		return
	}

	a.spellings[address] = append(spellings, resource)
	a.pair([]string{resource}, spellings)
	for _, spelling := range spellings {
		a.pair([]string{resource}, a.lookup(spelling))
	}
}

// addIdentity records that a resource has reported databaseID, and pairs it with the other resources that have reported the
// same identity.
func (a *aliases) addIdentity(resource, databaseID string) {
	sameIdentity := a.byIdentity[databaseID]
	if databaseID == "" || slices.Contains(sameIdentity, resource) || len(sameIdentity) > maxAliases {
		return
	}
	if len(a.byIdentity) == maxSightings {
		clear(a.byIdentity) // Clients announce the identities that are still in use again.
	}
	a.byIdentity[databaseID] = append(sameIdentity, resource)
	for _, other := range sameIdentity {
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
func (a *aliases) pair(leftIDs, rightIDs []string) {
	for _, left := range leftIDs {
		for _, right := range rightIDs {
			leftAliases := a.lookup(left)
			rightAliases := a.lookup(right)
			full := max(len(leftAliases), len(rightAliases)) == maxAliases || a.pairCount == maxSightings
			if left == right || full || slices.Contains(leftAliases, right) {
				continue
			}
			a.byResource.Store(left, append(slices.Clip(leftAliases), right))
			a.byResource.Store(right, append(slices.Clip(rightAliases), left))
			a.pairCount++
		}
	}
}

// lookup returns the aliases of a resource. It needs no lock, because pair never modifies a list that it has stored.
func (a *aliases) lookup(resource string) []string {
	found, _ := a.byResource.Load(resource)
	others, _ := found.([]string)
	return others
}

// Aliases returns the other IDs of a resource's database. It covers all IDs that clients of any node have used since
// this node started. The caller must not modify the result.
func (r *Registry) Aliases(resourceID string) []string { return r.aliases.lookup(resourceID) }

// RememberDatabase records a resource for alias detection although no connected client serves it, because the resource
// may still have locks. databaseID may be empty.
func (r *Registry) RememberDatabase(resourceID, databaseID string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.aliases.add(resourceID)
	r.aliases.addIdentity(resourceID, databaseID)
}
