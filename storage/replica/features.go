package replica

// featureNotes are the kinds of the notes which record that every node of the cluster supports a feature: shared locks,
// lock groups, and the tracking of reads.
//
// This node always uses these features, and package links admits no node that lacks one. The leader writes the notes
// for the nodes of the previous release, which may lead during a rolling upgrade, and use a feature only if the log has
// its note.
var featureNotes = []string{"cluster shared locks", "cluster lock groups", "cluster tracks reads"}

// SharesLocks implements storage.LockSharer.
func (m *Machine) SharesLocks() bool { return true }

// SharesLocks implements storage.LockSharer.
func (l *Leadership) SharesLocks() bool { return true }

// GroupsLocks implements storage.LockGrouper.
func (m *Machine) GroupsLocks() bool { return true }

// GroupsLocks implements storage.LockGrouper.
func (l *Leadership) GroupsLocks() bool { return true }
