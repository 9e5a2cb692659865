package ext

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseCheckReadAgreesWithEncodingJSON(t *testing.T) {
	const valid = `{"query":",\"rows\":[[1]]","tables":[{"table":"a","rows":[[1,18446744073709551615],[3,4]],"lookups":[[5,0]]},` +
		`{"table":"b"},{"table":"c","rows":[[7]]}],"proven":true}`
	_, fast := parseWithRowsCut(valid)
	require.True(t, fast)
	for i := range len(valid) {
		for _, edit := range []string{"", " ", "0", "9", "-", ".", ",", "[", "]", `"`, `\`, "R", `,"rows":[[8]]`} {
			for _, data := range []string{valid[:i] + edit + valid[i:], valid[:i] + edit + valid[i+1:]} {
				var want CheckRead
				wantErr := json.Unmarshal([]byte(data), &want)
				got, err := ParseCheckRead(data)
				require.Equal(t, wantErr, err, data)
				require.Equal(t, want, got, data)
			}
		}
	}
}
