package expression

import "errors"

// work is the remaining budget of an evaluation. Without it nested selections and values could grow without bound.
type work struct {
	left int
	// nonFinite is why the evaluation first came to NaN or an infinity.
	nonFinite error
}

// maxWork is about the number of values that an evaluation may look at, and of the bytes
// of their texts.
const maxWork = 16 << 20

var errWork = errors.New("it looks at too many values; write a service for it")

func (w *work) spend(n int) error {
	w.left -= n
	if w.left < 0 {
		return errWork
	}
	return nil
}

// size is the length of a text, list or map.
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

// spendDeep charges the budget for everything in a value; a shared part counts each time.
func (w *work) spendDeep(v any) error {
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

// condition is a node that is true or false.
type condition func(s *scope) (bool, error)

func choice(c condition, yes, no node) node {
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

// junction is "or" or "and". The right side is not looked at when the left decides.
func junction(left, right condition, or bool) node {
	return func(s *scope) (any, error) {
		holds, err := left(s)
		if err == nil && holds != or {
			holds, err = right(s)
		}
		return holds, err
	}
}

// isPresent reports whether Spring's ?: takes a value: it is not null and no empty text.
func isPresent(v any) bool { return v != nil && v != "" }

// elvis is the first value unless ?: does not accept that.
func elvis(first, otherwise node, takes func(any) bool) node {
	return func(s *scope) (any, error) {
		v, err := first(s)
		if err == nil && !takes(Plain(v)) {
			return otherwise(s)
		}
		return v, err
	}
}

// each evaluates n, an expression of cost tokens, for the elements of a list as #this.
func each(s *scope, of node, cost int, do func(element any, inner *scope) (more bool, err error)) error {
	v, err := of(s)
	if err != nil {
		return err
	}
	items, err := list(v)
	if err != nil {
		return err
	}
	for _, item := range items {
		if err := s.work.spend(cost); err != nil {
			return err
		}
		more, err := do(item, &scope{root: s.root, this: item, work: s.work})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// project is .![…]: a value for each element.
func project(of, value node, cost int) node {
	return func(s *scope) (any, error) {
		values := []any{}
		err := each(s, of, cost, func(_ any, inner *scope) (bool, error) {
			v, err := value(inner)
			values = append(values, v)
			return true, err
		})
		return values, err
	}
}

// pick is .?[…], the elements for which a condition holds, or .^[…] and .$[…], the first
// and the last of them.
func pick(of node, c condition, form string, cost int) node {
	return func(s *scope) (any, error) {
		picked := []any{}
		err := each(s, of, cost, func(element any, inner *scope) (bool, error) {
			holds, err := c(inner)
			if holds {
				picked = append(picked, element)
			}
			return !holds || form != ".^[", err
		})
		switch {
		case err != nil || form == ".?[":
			return picked, err
		case len(picked) == 0:
			return nil, nil
		}
		return picked[len(picked)-1], nil
	}
}

// collect makes a list, or with keys a map.
func collect(keys []string, items []node) node {
	return func(s *scope) (any, error) {
		values, m := make([]any, len(items)), make(map[string]any, len(keys))
		for i, item := range items {
			v, err := item(s)
			if err == nil {
				err = s.work.spendDeep(v)
			}
			if err != nil {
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
