package tm

import "errors"

// ErrorRule reports whether an error matches. See Options.RollbackFor.
type ErrorRule func(err error) bool

// Is returns a rule that matches as errors.Is does with target.
func Is(target error) ErrorRule {
	return func(err error) bool { return errors.Is(err, target) }
}

// As returns a rule that matches the errors in which errors.As finds an E.
func As[E error]() ErrorRule {
	return func(err error) bool {
		var found E
		return errors.As(err, &found)
	}
}

// rollsBack reports whether fn's error rolls back.
func (o Options) rollsBack(err error) bool {
	return matchesAny(o.RollbackFor, err) || len(o.RollbackFor) == 0 && !matchesAny(o.NoRollbackFor, err)
}

func matchesAny(rules []ErrorRule, err error) bool {
	for _, rule := range rules {
		if rule(err) {
			return true
		}
	}
	return false
}
