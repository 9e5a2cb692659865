package callback

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/internal/allowlist"
	"github.com/qiao-tx/qiao/server/operator"
)

func TestHeadersAreChecked(t *testing.T) {
	many := map[string]string{}
	for i := range maxHeaders + 1 {
		many[fmt.Sprint(i)] = "hush"
	}
	wrong := []map[string]string{
		many, {"a": strings.Repeat("hush", maxHeaderBytes/4)}, {"a": "hush", "A": "hush"},
		{"a": "hush\r\nb: c"}, {"a": "hush\n"}, {"a": "hush灯"}, {"": "hush"}, {"a: hush": ""},
	}
	for name := range strings.FieldsSeq("qiao-op Qiao_Xid Qiao.Op TX_XID HOST content-length Transfer-Encoding Connection X-Original-URL") {
		wrong = append(wrong, map[string]string{name: "hush"})
	}
	for _, headers := range wrong {
		_, err := checkHeaders(headers)
		require.Error(t, err, "%.50q", headers)
		assert.NotContains(t, err.Error(), "hush")
	}
	_, err := checkHeaders(map[string]string{"tenant_id": "7", "traceparent": "00-ab-cd-01", "tracestate": "", "Authorization": "Bearer a/b="})
	require.NoError(t, err)
}

func TestValuesInAnswersAreMasked(t *testing.T) {
	headers := map[string]string{"Tenant": "t", "Authorization": "Bearer hush/hushed", "Empty": ""}
	padding := strings.Repeat(".", maxReasonBytes-2)
	for text, want := range map[string]string{
		"no tenant 't'":       "no tenant '*'",
		"token=hush%2FHUSHED": "token=****%2F******",
		`"hush\/hushed"`:      `"****\/******"`,
		padding + "hush":      padding + "**",
	} {
		assert.Equal(t, want, maskHeaderValues(text, headers))
	}
}

func TestABranchThatCouldNotBeReadBackIsRefused(t *testing.T) {
	allow, err := allowlist.Parse("http://stock/")
	require.NoError(t, err)
	const depth = 9999 // the deepest nesting that a request can have
	body := strings.Repeat("[", depth) + strings.Repeat("]", depth)
	var b operator.NewBranch
	require.NoError(t, json.Unmarshal([]byte(`{"action":"a","compensate":"http://stock/","headers":{"a":"b"},"body":`+body+`}`), &b))
	_, err = New(allow, nil, nil).Registration("a:1:2", &b)
	require.ErrorContains(t, err, "nested")
}

// The expected texts are a stored format, which later releases must still read.
func TestOlderNodesFindNoURLInABranchWithHeaders(t *testing.T) {
	allow, err := allowlist.Parse("http://stock/")
	require.NoError(t, err)
	for headers, want := range map[string]string{
		`{}`:        `{"cancel":"http://stock/"}`,
		`{"a":"b"}`: `{"actionContext":{"cancel":"http://stock/","headers":["A"],"sys::headers":{"A":"b"}}}`,
	} {
		b := operator.NewBranch{Action: "a", Compensate: "http://stock/"}
		require.NoError(t, json.Unmarshal([]byte(headers), &b.Headers))
		m, err := New(allow, nil, nil).Registration("a:1:2", &b)
		require.NoError(t, err)
		assert.Equal(t, want, m.ApplicationData)
	}
}
