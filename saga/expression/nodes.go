package expression

import "errors"

// This file builds the nodes of a compiled expression. A node is a closure that
// computes a value in a scope, which holds #root, #this and the budget. The
// expressions are in Spring's expression language (SpEL) or in Groovy.

// budget holds the remaining budget of one evaluation. Without a budget, nested selections could take unlimited time and
// build values of unlimited size.
type budget struct {
	remaining int
	// nonFinite is the error of the first operation that gave NaN or an infinity. It
	// is reported only if the final result is not finite either.
	nonFinite error
}

// maxWork is the budget of one evaluation. Roughly, each value that is used costs one unit, and so does each byte of a
// string.
const maxWork = 16 << 20

var errBudgetExceeded = errors.New("it looks at too many values; write a service for it")

func (w *budget) spend(n int) error {
	w.remaining -= n
	if w.remaining < 0 {
		return errBudgetExceeded
	}
	return nil
}

// size returns the length of a string, list or map, and 0 for other values.
func size(v any) int {
	switch v := v.(type) {
	case string:
		return len(v)
	case []any:
		return len(v)
	case map[string]any:
		return len(v)
	}
	return 0
}

// spendDeep charges the budget for a value and all its nested values. A value that occurs several times is charged each
// time.
func (w *budget) spendDeep(v any) error {
	if err := w.spend(1 + size(v)); err != nil {
		return err
	}
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			if err := w.spendDeep(item); err != nil {
				return err
			}
		}
	case map[string]any:
		for _, item := range v {
			if err := w.spendDeep(item); err != nil {
				return err
			}
		}
	}
	return nil
}

// condition is a compiled expression with a boolean result.
type condition func(s *scope) (bool, error)

// ternary returns the node for c ? yes : no.
func ternary(c condition, yes, no node) node {
	return func(s *scope) (any, error) {
		holds, err := c(s)
		if err != nil {
			return nil, err
		}
		if holds {
			return yes(s)
		}
		return no(s)
	}
}

// shortCircuit returns the node for left || right if isOr is set, and for left && right otherwise. The right operand is
// evaluated only if necessary.
func shortCircuit(left, right condition, isOr bool) node {
	return func(s *scope) (any, error) {
		holds, err := left(s)
		if err != nil {
			return holds, err
		}
		if holds == isOr { // A true operand decides an ||, and a false operand decides an &&.
			return holds, nil
		}
		return right(s)
	}
}

// isPresent reports whether SpEL's operator ?: accepts v as its result. It accepts every value except null and the
// empty string.
func isPresent(v any) bool { return v != nil && v != "" }

// elvis returns the node for first ?: otherwise. Its value is the value of first if keepsFirst accepts that value, and
// the value of otherwise if not.
func elvis(first, otherwise node, keepsFirst func(any) bool) node {
	return func(s *scope) (any, error) {
		v, err := first(s)
		if err != nil {
			return v, err
		}
		if keepsFirst(Plain(v)) {
			return v, nil
		}
		return otherwise(s)
	}
}

// forEachElement evaluates source to a list, and calls visit for each element until visit returns false. In the scope
// that visit receives, #this is the element. Each element is charged cost units of the work budget.
func forEachElement(s *scope, source node, cost int, visit func(element any, inner *scope) (more bool, err error)) error {
	v, err := source(s)
	if err != nil {
		return err
	}
	items, err := asList(v)
	if err != nil {
		return err
	}
	for _, item := range items {
		if err := s.budget.spend(cost); err != nil {
			return err
		}
		more, err := visit(item, &scope{root: s.root, this: item, budget: s.budget})
		if err != nil {
			return err
		}
		if !more {
			return nil
		}
	}
	return nil
}

// project returns the node for the projection source.![value], which maps each element of a list to a value.
func project(source, value node, cost int) node {
	return func(s *scope) (any, error) {
		values := []any{}
		err := forEachElement(s, source, cost, func(_ any, inner *scope) (bool, error) {
			v, err := value(inner)
			values = append(values, v)
			return true, err
		})
		return values, err
	}
}

// selectElements returns the node for a selection from a list. The form .?[…] selects all elements for which c holds. The forms
// .^[…] and .$[…] select the first and the last matching element, or null if there is none.
func selectElements(source node, c condition, form string, cost int) node {
	return func(s *scope) (any, error) {
		picked := []any{}
		err := forEachElement(s, source, cost, func(element any, inner *scope) (bool, error) {
			holds, err := c(inner)
			if holds {
				picked = append(picked, element)
			}
			foundFirst := holds && form == ".^["
			return !foundFirst, err
		})
		switch {
		case err != nil:
			return picked, err
		case form == ".?[":
			return picked, nil
		case len(picked) == 0:
			return nil, nil
		}
		return picked[len(picked)-1], nil
	}
}

// collectionLiteral returns the node for a list literal, or for a map literal if keys is not nil.
func collectionLiteral(keys []string, items []node) node {
	return func(s *scope) (any, error) {
		values := make([]any, len(items))
		m := make(map[string]any, len(keys))
		for i, item := range items {
			v, err := item(s)
			if err != nil {
				return nil, err
			}
			if err := s.budget.spendDeep(v); err != nil {
				return nil, err
			}
			values[i] = v
			if keys != nil {
				m[keys[i]] = v
			}
		}
		if keys != nil {
			return m, nil
		}
		return values, nil
	}
}
