// Package exactjson is encoding/json without loss of digits. In an any, an integer becomes an int64, a number with a
// fraction a float64, and one that neither can hold a json.Number. A typed target also accepts the equivalent forms
// that Java clients write. [Diff] finds what a decoding has dropped.
package exactjson
