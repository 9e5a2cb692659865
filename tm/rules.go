package tm

import "errors"

// ErrorRule reports whether an error matches. See Options.RollbackFor.
type ErrorRule func(err error) bool

// Is returns a rule that matches an error if errors.Is(err, target) is true.
func Is(target error) ErrorRule {
	return func(err error) bool { return errors.Is(err, target) }
}

// As returns a rule that matches an error if errors.As finds an E in it.
func As[E error]() ErrorRule {
	return func(err error) bool {
		var found E
		return errors.As(err, &found)
	}
}

// rollsBack reports whether err, returned by Run's function, causes a rollback under RollbackFor and NoRollbackFor.
func (o Options) rollsBack(err error) bool {
	if len(o.RollbackFor) > 0 {
		return matchesAny(o.RollbackFor, err)
	}
	return !matchesAny(o.NoRollbackFor, err)
}

func matchesAny(rules []ErrorRule, err error) bool {
	for _, rule := range rules {
		if rule(err) {
			return true
		}
	}
	return false
}
