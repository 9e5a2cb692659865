package codectest

import "flag"

// everyDamage turns off the sampling in Few and EachDamage. `make codecs` sets it.
var everyDamage = flag.Bool("every-damage", false, "damage every byte of every captured body in every way, for many minutes")

// Few returns the first n bodies of each kind. A sample is enough, because most captured bodies differ only in their
// strings. With the flag -every-damage, Few returns all bodies.
func Few[Body any, Kind comparable](all []Body, n int, kind func(Body) Kind) []Body {
	if *everyDamage {
		return all
	}
	var few []Body
	seen := map[Kind]int{}
	for _, b := range all {
		seen[kind(b)]++
		if seen[kind(b)] <= n {
			few = append(few, b)
		}
	}
	return few
}

// EachDamage calls f with damaged variants of body, and returns the number of calls. The variants are every truncation,
// every single-bit flip, and every byte set to 0x00, 0x7f and 0xff. A byte in the middle of a string gets only one bit
// flip, because a decoder treats its neighbours in the same way.
func EachDamage(body []byte, f func(damaged []byte)) (calls int) {
	for n := range body {
		f(body[:n])
	}
	calls = len(body)
	for i, original := range body {
		values := []byte{original ^ (1 << (i % 8))}
		if *everyDamage || !withinText(body, i) {
			values = []byte{0x00, 0x7f, 0xff}
			for bit := range 8 {
				values = append(values, original^(1<<bit))
			}
		}
		for _, value := range values {
			body[i] = value
			f(body)
		}
		body[i] = original
		calls += len(values)
	}
	return calls
}

// withinText reports whether the byte at i appears to be in the middle of a string, with printable characters on both
// sides. Characters near the ends of a string are excluded, because damage there can affect the adjacent fields.
func withinText(body []byte, i int) bool {
	const margin = 4
	if i < margin || i+margin >= len(body) {
		return false
	}
	for _, b := range body[i-margin : i+margin+1] {
		if b < ' ' || b > '~' {
			return false
		}
	}
	return true
}
