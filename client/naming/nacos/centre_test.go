//go:build linux

package nacos

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/centre/centretest"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestCentreConformanceOnARealServer(t *testing.T) {
	if !*neighbours {
		return
	}
	centretest.System{
		Start: func(t *testing.T) centretest.Server { return nacosServer{testenv.Nacos(t, "")} },
		Open: func(t *testing.T, address string) centre.Source {
			r, err := New(Config{Servers: []string{address}})
			require.NoError(t, err)
			t.Cleanup(func() { assert.NoError(t, r.Close()) })
			return centre.Asking(r.Centre(""), func(map[string]string) []string { return []string{"server.a", "client.b", "no data id"} })
		},
		Put: func(t *testing.T, s centretest.Server, document string) {
			s.(nacosServer).Do(t, http.MethodPost, "v1/cs/configs", url.Values{"dataId": {"seata.properties"}, "group": {"SEATA_GROUP"}, "content": {document}})
		},
		Set: func(t *testing.T, s centretest.Server, key, value string) { // Store one setting, as Seata's nacos-config.sh does.
			method := http.MethodPost
			parameters := url.Values{"dataId": {key}, "group": {"SEATA_GROUP"}, "content": {value}}
			if value == "" {
				method = http.MethodDelete
			}
			s.(nacosServer).Do(t, method, "v1/cs/configs", parameters)
		},
	}.Run(t)
}
