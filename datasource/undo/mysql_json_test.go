package undo

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// Numbers that MySQL's JSON parser would alter must be overwritten with exact SQL literals.
func TestDocumentMark(t *testing.T) {
	const plain = "CAST(? AS JSON)"
	for document, want := range map[string]string{
		`{"a": [1, -9223372036854775808, 18446744073709551615, 1.0, 19.99, 0.5, 1e100], "b": "109.98899999999999", "c": null}`: "JSON_SET(" + plain + ", _utf8mb4 x'242e2261225b365d', 1e100)",
		`19.99`:                   plain,
		`1e22`:                    plain,
		`109.98899999999999`:      "JSON_SET(" + plain + ", _utf8mb4 x'24', 109.98899999999999e0)",
		`-2.3040870541943812e231`: "JSON_SET(" + plain + ", _utf8mb4 x'24', -2.3040870541943812e231)",
		`9.90`:                    "JSON_SET(" + plain + ", _utf8mb4 x'24', CAST('9.90' AS DECIMAL(3,2)))",
		`92233720368547758080`:    "JSON_SET(" + plain + ", _utf8mb4 x'24', CAST('92233720368547758080' AS DECIMAL(20,0)))",
		`{"桥\"'": {"x": 9.90}}`:   "JSON_SET(" + plain + ", _utf8mb4 x'242e22e6a1a55c2227222e227822', CAST('9.90' AS DECIMAL(3,2)))",
		`{"broken": 9.90`:         "JSON_SET(" + plain + ", _utf8mb4 x'242e2262726f6b656e22', CAST('9.90' AS DECIMAL(3,2)))",
	} {
		assert.Equal(t, want, jsonPlaceholder(document), document)
	}
}
