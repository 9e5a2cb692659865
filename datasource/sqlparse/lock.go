package sqlparse

// Lock describes a locking clause, such as FOR UPDATE NOWAIT. The zero value means that there is none.
type Lock struct {
	Strength LockStrength
	Wait     WaitPolicy
}

// LockStrength is the kind of row lock that a clause asks for.
type LockStrength uint8

// The lock strengths, from weakest to strongest.
const (
	ForKeyShare LockStrength = iota + 1
	ForShare                 // also LOCK IN SHARE MODE
	ForNoKeyUpdate
	ForUpdate
)

// WaitPolicy says how a locking clause handles rows that other transactions have locked.
type WaitPolicy uint8

// The wait policies.
const (
	Block WaitPolicy = iota // also WAIT n
	SkipLocked
	NoWait
)

// lockAt parses the locking clause that begins at token i, and returns the index of the token after it. If no locking
// clause begins there, end is i.
func (s *source) lockAt(i int) (lock Lock, end int) {
	w := walker{source: s, at: i}
	switch {
	case s.punct(i-1, '.'):
		return Lock{}, i
	case w.accept("FOR", "UPDATE"):
		lock.Strength = ForUpdate
	case w.accept("FOR", "NO", "KEY", "UPDATE"):
		lock.Strength = ForNoKeyUpdate
	case w.accept("FOR", "SHARE"), w.accept("LOCK", "IN", "SHARE", "MODE"):
		lock.Strength = ForShare
	case w.accept("FOR", "KEY", "SHARE"):
		lock.Strength = ForKeyShare
	default:
		return Lock{}, i
	}
	if w.accept("OF", "") { // An empty keyword matches any token.
		// Skip the rest of the list of tables, whose names may be qualified.
		for w.acceptPunct(',') || w.acceptPunct('.') {
			if !w.accept("") {
				break
			}
		}
	}
	switch {
	case w.accept("NOWAIT"):
		lock.Wait = NoWait
	case w.accept("SKIP", "LOCKED"):
		lock.Wait = SkipLocked
	case w.accept("WAIT", ""):
	}
	return lock, w.at
}
