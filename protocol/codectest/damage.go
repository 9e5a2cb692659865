package codectest

import "flag"

// everything is set by make codecs.
var everything = flag.Bool("every-damage", false, "damage every byte of every captured body in every way, for many minutes")

// Few returns the first n bodies of each kind: most captured bodies differ in their texts alone.
func Few[Body any, Kind comparable](all []Body, n int, kind func(Body) Kind) []Body {
	if *everything {
		return all
	}
	var few []Body
	seen := map[Kind]int{}
	for _, b := range all {
		if seen[kind(b)]++; seen[kind(b)] <= n {
			few = append(few, b)
		}
	}
	return few
}

// EachDamage calls f with every truncation of body, every flip of one bit, and every byte set to 0x00, 0x7f and
// 0xff, and returns how often. Of a byte within a text it flips one bit only, as its neighbours are read alike.
func EachDamage(body []byte, f func(damaged []byte)) (calls int) {
	for n := range body {
		f(body[:n])
	}
	calls = len(body)
	for i, was := range body {
		values := []byte{was ^ 1<<(i%8)}
		if *everything || !withinText(body, i) {
			values = []byte{0x00, 0x7f, 0xff}
			for bit := range 8 {
				values = append(values, was^1<<bit)
			}
		}
		for _, value := range values {
			body[i] = value
			f(body)
		}
		body[i] = was
		calls += len(values)
	}
	return calls
}

// withinText reports whether the byte at i seems to be a character with others on both sides. The characters at the
// ends of a text do not count: damage there can take in what follows, or what is before.
func withinText(body []byte, i int) bool {
	const near = 4
	if i < near || i+near >= len(body) {
		return false
	}
	for _, b := range body[i-near : i+near+1] {
		if b < ' ' || b > '~' {
			return false
		}
	}
	return true
}
