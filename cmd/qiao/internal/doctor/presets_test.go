package doctor

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
)

func TestDoctorNotesServicesWithoutAPreset(t *testing.T) {
	t.Parallel()
	address := servertest.Start(t)
	for _, cfg := range []client.Config{
		{ApplicationID: "stock"}, {ApplicationID: "cart"}, {ApplicationID: "stock"},
		{ApplicationID: "orders", Preset: 1}, {ApplicationID: "payments"},
	} {
		cfg.Addresses = []string{address}
		c, err := client.Open(t.Context(), cfg)
		require.NoError(t, err)
		defer c.Close(t.Context())
	}
	api := &operator.Client{Server: address}
	findings := Run(t.Context(), Config{Server: address, Client: api, Connect: func(string) (*operator.Client, error) { return api, nil }})
	findings = slices.DeleteFunc(findings, func(f Finding) bool { return f.Check != "presets" })
	require.Len(t, findings, 1)
	assert.True(t, findings[0].OK, "a note does not fail the command")
	assert.Regexp(t, ": cart, stock$", findings[0].Found)
	assert.Contains(t, findings[0].Remedy, "Preset: 2")
}

// The list of services shows no preset for Java clients, for older SDKs, or for any client of an older server. Doctor
// must not advise those services to set a preset.
func TestDoctorGivesNoAdviceForAnUnknownPreset(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		assert.NoError(t, json.NewEncoder(w).Encode(operator.Page[operator.Service]{Items: []operator.Service{{Application: "java"}}}))
	}))
	defer server.Close()
	d := doctor{Config: Config{Client: &operator.Client{Server: server.Listener.Addr().String()}}}
	d.checkPresets(t.Context())
	assert.Empty(t, d.findings)
}
