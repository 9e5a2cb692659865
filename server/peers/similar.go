package peers

import (
	"cmp"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file detects one database that is served under two resource IDs, such as
// jdbc:mysql://db:3306/app and jdbc:mysql://10.0.0.5:3306/app. Global row locks are
// kept by resource ID, so branches under the two IDs could change the same row at
// once. To prevent that, such IDs become aliases, whose locks conflict with each
// other.
//
// There are two kinds of evidence. The IDs may be different spellings of one
// address. Or the clients may report the same database identity, a value that they
// read from the database, when they register on their connection (a channel).

// Locate records the database identities of the channel's resources. Both arguments are comma-separated lists, as in
// ext.Hello. Seata's clients do not report these identities.
func (c *Channel) Locate(resourceIDs, databases string) {
	c.recordDatabases(resourceIDs, ext.Hello{Databases: databases})
}

// recordDatabases records the databases of the channel's resources in the registry. It returns the resources whose database has
// changed or was unknown, and the newly found pairs of resource IDs for one database.
func (c *Channel) recordDatabases(resourceIDs string, hello ext.Hello) (changed []string, doubles [][2]string) {
	r := c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	for resource, current := range locationsOf(resourceIDs, hello) {
		if len(r.resources[resource]) == 0 {
			continue
		}
		r.aliases.addIdentity(resource, current.Database)
		r.aliases.addIdentity(resource, current.Server.Cluster)
		r.tables.setCatalog(resource, current.Server.Catalog)
		before := r.databases[resource]
		if before.Database == current.Database && before.Server.Cluster == current.Server.Cluster {
			continue
		}
		r.databases[resource] = current
		changed = append(changed, resource)
		for other, otherLocation := range r.databases {
			// Report only the IDs that did not already share a database with this resource.
			if other == resource || !current.sameDatabase(otherLocation) || before.sameDatabase(otherLocation) {
				continue
			}
			doubles = append(doubles, [2]string{other, resource})
			if !spelledAlike(other, resource) { // warnOfSimilar has already logged similar spellings.
				r.warnOfPair(resource, other, "two resource ids are one database; their row locks conflict only from now on", c.hostKey.application)
			}
		}
	}
	return changed, doubles
}

// sameDatabase reports whether two locations are certainly one database, on one server or in one cluster.
func (l Location) sameDatabase(other Location) bool {
	return l.Database == other.Database || l.Server.Cluster != "" && l.Server.Cluster == other.Server.Cluster
}

// warnOfSimilar logs a warning if a new resource ID looks like another spelling of an ID that is already served.
// Branches under the two IDs might not see each other's row locks. The caller must hold r.mu.
func (r *Registry) warnOfSimilar(resource, application string) {
	database, ok := databaseOf(resource)
	if !ok {
		return
	}
	for other := range r.resources {
		if d, ok := databaseOf(other); ok && d == database {
			r.warnOfPair(resource, other, "two resource ids look like one database; their branches may not see each other's row locks", application)
		}
	}
}

// warnOfPair logs a problem with two resource IDs, and its remedy.
func (r *Registry) warnOfPair(resource, other, problem, application string) {
	r.logger.Warn(problem+": let all services write the id alike, or set it explicitly",
		"resource", protocol.HideCredentials(resource), "application", application, "other", protocol.HideCredentials(other))
}

// spelledAlike reports whether two resource ids look like one database.
func spelledAlike(a, b string) bool {
	one, ok1 := databaseOf(a)
	two, ok2 := databaseOf(b)
	return ok1 && ok2 && one == two
}

// Double describes a database that is served under two resource IDs. Branches under the two IDs see each other's row
// locks only if the IDs are aliases.
type Double struct {
	Names, Applications [2]string
	// Sure is true if the services have reported the same database identity, and false if the IDs only look alike.
	Sure bool
}

// Doubles lists the databases that are served under several resource IDs. For each database, the alphabetically first
// ID is paired with each of its other IDs.
func (r *Registry) Doubles() (all []Double) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	// These maps hold the first resource ID that was found for a database identity, and for a normalized address.
	firstByIdentity := make(map[string]string)
	firstByAddress := make(map[database]string)
	for _, resource := range slices.Sorted(maps.Keys(r.resources)) {
		// Look for an earlier ID with the same database identity.
		databaseID := r.databases[resource].Database
		cluster := r.databases[resource].Server.Cluster
		first := cmp.Or(firstByIdentity[databaseID], firstByIdentity[cluster])
		sure := first != ""
		for _, id := range []string{databaseID, cluster} {
			if id != "" {
				firstByIdentity[id] = cmp.Or(first, resource)
			}
		}

		// If there is none, look for an earlier ID with the same address.
		if address, ok := databaseOf(resource); ok && !sure {
			first = firstByAddress[address]
			if first == "" {
				firstByAddress[address] = resource
			} else if address.host == "localhost" && databaseID != "" && r.databases[first].Database != "" {
				first = "" // The services report different databases, each on their own machine.
			}
		}

		if first != "" && first != resource {
			all = append(all, Double{
				Names:        [2]string{first, resource},
				Applications: [2]string{r.firstApplicationOf(first), r.firstApplicationOf(resource)},
				Sure:         sure,
			})
		}
	}
	return all
}

// firstApplicationOf returns the alphabetically first application that serves a resource. The caller must hold r.mu.
func (r *Registry) firstApplicationOf(resource string) (application string) {
	for key := range r.resources[resource] {
		if application == "" || key.application < application {
			application = key.application
		}
	}
	return application
}

// database is a normalized database address, which is the same for different spellings of a resource ID.
type database struct{ family, host, port, name string }

// families maps a URL scheme to its family of compatible database servers, and to its default port.
var families = map[string]struct{ family, port string }{
	"mysql":      {"mysql", "3306"},
	"mariadb":    {"mysql", "3306"},
	"postgresql": {"postgresql", "5432"},
	"postgres":   {"postgresql", "5432"},
	"oracle":     {"oracle", "1521"},
	"sqlserver":  {"sqlserver", "1433"},
}

// goDSN matches the resource IDs that seata-go uses for MySQL databases, such as
// user@tcp(db:3306)/app. It captures the address and the path.
var goDSN = regexp.MustCompile(`^(?:.*@)?tcp\(([^()]*)\)(/[^/]*)$`)

// isLocal reports whether a resource ID names a database on the client's own machine.
func isLocal(resource string) bool {
	d, ok := databaseOf(resource)
	return ok && d.host == "localhost"
}

// databaseOf parses a resource ID of the form [jdbc:]scheme://[user@]host[:port]/name, or a seata-go DSN. It returns
// false for other IDs, such as the names of TCC actions.
func databaseOf(resource string) (database, bool) {
	if dsn := goDSN.FindStringSubmatch(resource); dsn != nil {
		resource = "mysql://" + dsn[1] + dsn[2]
	}
	scheme, rest, ok := strings.Cut(strings.TrimPrefix(strings.ToLower(resource), "jdbc:"), "://")
	known, isKnown := families[scheme]
	if !ok || !isKnown {
		return database{}, false
	}
	address, _, ok := strings.Cut(rest, "/")
	if !ok {
		return database{}, false
	}
	name := resource[strings.LastIndexByte(resource, '/')+1:]
	if known.family == "mysql" {
		name = strings.ToLower(name) // Whether MySQL's names are case-sensitive depends on its settings.
	}
	address = address[strings.LastIndexByte(address, '@')+1:]
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
		port = known.port
	}
	host = strings.TrimSuffix(host, ".")
	if host == "127.0.0.1" || host == "::1" {
		host = "localhost"
	}
	return database{known.family, host, port, name}, true
}
