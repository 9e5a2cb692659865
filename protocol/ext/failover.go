package ext

import (
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Missing is the message of a BranchCommitResult for a branch that succeeded in phase one but can no longer be found in
// the database, for example after a failover. The result code is Failed, because only a failed result can carry a
// message. The status is nevertheless PhaseTwo_Committed, and coordinators act only on the status.
const Missing = "qiao::missing"

// Sighting records which server was a database's primary at a given time. Clients send their sightings to the
// coordinator in Hello.Servers. Both sides compare successive sightings to detect a database failover, which may lose
// committed work. The zero value means that the primary is unknown.
type Sighting struct {
	// Server identifies the primary. It changes when a replica is promoted, but normally not on a restart (see Files).
	// It contains no comma and no @.
	Server string
	// At is the time of the observation.
	At time.Time
	// Reported is true if the client has seen the failover to this server and has already reported it.
	Reported bool
	// Files is an optional second identity, for servers whose Server value may also change on a restart. Files changes
	// on a promotion, but not on a restart. It contains no comma and no @.
	Files string
	// Cluster identifies one database across all nodes of a Galera cluster or a replication group. It is set if the
	// database node accepts writes. Server is empty in such a cluster.
	Cluster string
	// Catalog identifies a PostgreSQL database, and is set only on a primary. It is the same for all schemas of the
	// database, until the server restarts.
	Catalog string
}

// Replaces reports whether another server has taken over since an earlier sighting.
func (s Sighting) Replaces(before Sighting) bool {
	sameFiles := s.Files != "" && s.Files == before.Files
	return before.Server != "" && before.Server != s.Server && !sameFiles
}

// Text encodes s as an element of Hello.Servers, in the form
// "server@age@reported@files@cluster@catalog". The last three fields are omitted as
// far as they are empty. Text sends the sighting's age instead of its time, so that
// the clocks of client and coordinator need not agree.
func (s Sighting) Text(now time.Time) string {
	if s.Server == "" && s.Cluster == "" && s.Catalog == "" {
		return ""
	}
	ageMillis := max(now.Sub(s.At).Milliseconds(), 0)
	required := s.Server + "@" + numberText(ageMillis, true /* set */) + "@" + flagText(s.Reported)
	optional := strings.TrimRight("@"+s.Files+"@"+s.Cluster+"@"+s.Catalog, "@")
	return required + optional
}

// ParseSighting decodes an element of Hello.Servers. It returns the zero value if the element is invalid.
func ParseSighting(text string, now time.Time) Sighting {
	const (
		maxIdentityBytes = 64
		maxAgeBits       = 40 // an age of this size cannot overflow a Duration
	)

	server, rest, _ := strings.Cut(text, "@")
	age, rest, _ := strings.Cut(rest, "@")
	reported, rest, _ := strings.Cut(rest, "@")
	files, rest, _ := strings.Cut(rest, "@")
	cluster, rest, _ := strings.Cut(rest, "@")
	catalog, _, _ := strings.Cut(rest, "@") // ignore fields that later releases may add

	ageMillis, ok := parseNumber(age, maxAgeBits)
	if !ok || ageMillis < 0 {
		return Sighting{}
	}
	hasIdentity := server != "" || cluster != "" || catalog != ""
	tooLong := max(len(server), len(files), len(cluster), len(catalog)) > maxIdentityBytes
	if !hasIdentity || tooLong {
		return Sighting{}
	}
	return Sighting{
		Server:   server,
		At:       now.Add(-time.Duration(ageMillis) * time.Millisecond),
		Reported: reported == "1",
		Files:    files,
		Cluster:  cluster,
		Catalog:  catalog,
	}
}

// Sighter is implemented by resources that watch their database for failovers.
type Sighter interface {
	// Sighting returns the most recent observation of the database's primary.
	Sighting() Sighting
	// AnnounceBy sets a callback that reports the given hazards and registers the resource with the coordinator again.
	// The callback must not block.
	AnnounceBy(func(...Hazard))
}

// These margins widen the time range of the transactions that a failover may have affected. They allow for the
// replica's lag and for clock skew.
const (
	assumedLag  = 5 * time.Minute
	assumedSkew = 10 * time.Second
)

// FailoverHazard returns the hazard for a database failover that happened between
// from and to. A hazard is a report to operators that transactions may not be
// atomic. Its text includes a command that lists the transactions whose work may be
// lost.
func FailoverHazard(resourceID string, from, to time.Time) Hazard {
	shellEscapedResource := strings.ReplaceAll(protocol.HideCredentials(resourceID), "'", `'\''`)
	since := from.Add(-assumedLag).UTC().Format(time.RFC3339)
	beganBefore := to.Add(assumedSkew).UTC().Format(time.RFC3339)
	cause := fmt.Sprintf("another server has taken over a database, and may lack the work of these transactions: "+
		"`qiao tx history --resource '%s' --since %s --began-before %s --limit 1000000`",
		shellEscapedResource, since, beganBefore)
	return Hazard{Kind: HazardFailover, Cause: cause}
}
