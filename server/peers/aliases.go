package peers

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// maxSpellings bounds the ids of one database, and so the further lock checks of a request.
const maxSpellings = 4

// aliases groups the resource ids that differ only in the JDBC driver, in a default port, or in the letter case of the
// host. It forgets none, because a client's locks outlast its connection.
type aliases struct {
	spellings map[database][]string // guarded by Registry.mu
	others    sync.Map              // resource id → []string
}

var jdbcURL = regexp.MustCompile(`^jdbc:(mysql|mariadb|postgresql)://([^/]+?)(?::(\d+))?/(.+)$`)

func (a *aliases) add(resource string) {
	url := jdbcURL.FindStringSubmatch(resource)
	if url == nil {
		return
	}
	scheme := families[url[1]]
	d := database{scheme.family, strings.ToLower(url[2]), cmp.Or(url[3], scheme.port), url[4]}
	all := a.spellings[d]
	if slices.Contains(all, resource) || len(all) == maxSpellings || all == nil && len(a.spellings) == MaxResources {
		return
	}
	all = append(all, resource)
	a.spellings[d] = all
	if len(all) > 1 {
		for i, id := range all {
			a.others.Store(id, slices.Concat(all[:i], all[i+1:]))
		}
	}
}

// Aliases returns the other spellings of a resource id that clients have registered since the start, at any node.
// The caller must not change the result.
func (r *Registry) Aliases(resourceID string) []string {
	found, _ := r.aliases.others.Load(resourceID)
	others, _ := found.([]string)
	return others
}
