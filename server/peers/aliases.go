package peers

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	// maxSpellings bounds the spellings of one address.
	maxSpellings = 4
	// maxAliases bounds the other ids of a resource, and so the further lock checks of a request.
	maxAliases = 15
)

// aliases pairs the resource ids of one database: those that differ only in the JDBC driver, in a default port, or in the
// letter case of the host, and those whose services have reported the same database. It forgets no pair, because a
// client's locks outlast its connection, and a restart may change what a database says of itself.
//
// The aliases of an alias do not count: an id such as db:5432/app may mean a database in each namespace.
type aliases struct {
	others sync.Map // resource id → []string

	// The other fields are guarded by Registry.mu.

	spellings map[database][]string
	// names has the resource ids by an element of ext.Hello.Databases.
	names map[string][]string
	pairs int
}

var jdbcURL = regexp.MustCompile(`^jdbc:(mysql|mariadb|postgresql)://([^/]+?)(?::(\d+))?/(.+)$`)

// addressOf returns what the spellings of a JDBC URL have in common.
func addressOf(resource string) (database, bool) {
	url := jdbcURL.FindStringSubmatch(resource)
	if url == nil {
		return database{}, false
	}
	scheme := families[url[1]]
	return database{scheme.family, strings.ToLower(url[2]), cmp.Or(url[3], scheme.port), url[4]}, true
}

// add gives a new spelling the aliases of the earlier ones.
func (a *aliases) add(resource string) {
	d, ok := addressOf(resource)
	all := a.spellings[d]
	if !ok || slices.Contains(all, resource) || len(all) == maxSpellings || all == nil && len(a.spellings) == MaxResources {
		return
	}
	a.spellings[d] = append(all, resource)
	a.pair([]string{resource}, all)
	for _, spelling := range all {
		a.pair([]string{resource}, a.of(spelling))
	}
}

// locate pairs a resource with the others that have been on a database.
func (a *aliases) locate(resource, databaseID string) {
	all := a.names[databaseID]
	if databaseID == "" || slices.Contains(all, resource) || len(all) > maxAliases {
		return
	}
	if len(a.names) == maxSightings {
		clear(a.names) // those in use are announced again
	}
	a.names[databaseID] = append(all, resource)
	for _, other := range all {
		a.pair(a.spellingsOf(resource), a.spellingsOf(other))
	}
}

// spellingsOf includes the resource id itself.
func (a *aliases) spellingsOf(resource string) []string {
	if d, ok := addressOf(resource); ok && slices.Contains(a.spellings[d], resource) {
		return a.spellings[d]
	}
	return []string{resource}
}

// pair makes each of some ids an alias of each of the others.
func (a *aliases) pair(some, others []string) {
	for _, one := range some {
		for _, two := range others {
			ofOne, ofTwo := a.of(one), a.of(two)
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

func (a *aliases) of(resource string) []string {
	found, _ := a.others.Load(resource)
	others, _ := found.([]string)
	return others
}

// Aliases returns the other ids of a resource's database that have been known since the start, at any node.
// The caller must not change the result.
func (r *Registry) Aliases(resourceID string) []string { return r.aliases.of(resourceID) }

// RememberDatabase records a resource that may have locks although nobody serves it. databaseID may be empty.
func (r *Registry) RememberDatabase(resourceID, databaseID string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.aliases.add(resourceID)
	r.aliases.locate(resourceID, databaseID)
}
