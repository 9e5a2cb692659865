package sqlparse

// Lock is a locking clause. The zero value stands for none.
type Lock struct {
	Strength LockStrength
	Wait     WaitPolicy
}

// LockStrength is the kind of row lock that a clause asks for.
type LockStrength uint8

// The strengths, from the weakest.
const (
	ForKeyShare LockStrength = iota + 1
	ForShare                 // also LOCK IN SHARE MODE
	ForNoKeyUpdate
	ForUpdate
)

// WaitPolicy is what a locking clause does about rows that others have locked.
type WaitPolicy uint8

// The policies.
const (
	Block WaitPolicy = iota // also WAIT n
	SkipLocked
	NoWait
)

// lockAt reads the locking clause that begins at token i, and returns the token behind it. That is i if none begins.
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
	for more := w.accept("OF", ""); more; {
		more = (w.acceptPunct(',') || w.acceptPunct('.')) && w.accept("")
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
