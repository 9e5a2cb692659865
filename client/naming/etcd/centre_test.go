//go:build linux

package etcd_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/centre/centretest"
	"github.com/qiao-tx/qiao/client/naming/etcd"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestCentreConformance(t *testing.T) {
	centretest.System{
		Start: func(t *testing.T) centretest.Server { return server{testenv.Etcd(t)} },
		Open: func(t *testing.T, address string) centre.Source {
			r, err := etcd.New(etcd.Config{Endpoints: []string{address}})
			require.NoError(t, err)
			t.Cleanup(func() { assert.NoError(t, r.Close()) })
			return r.Centre("")
		},
		Put: func(t *testing.T, s centretest.Server, document string) {
			put(t, rawClient(t, s.(server).EtcdServer), "seata.properties", document)
		},
		Set: func(t *testing.T, s centretest.Server, key, value string) {
			c := rawClient(t, s.(server).EtcdServer)
			if value != "" {
				put(t, c, key, value)
				return
			}
			_, err := c.Delete(t.Context(), key)
			require.NoError(t, err)
		},
	}.Run(t)
}

// A user who may read the settings document, but not the individual keys, still gets the document. A wrong password
// causes an error that says so.
func TestCentreWithAuthentication(t *testing.T) {
	t.Parallel()
	s := testenv.Etcd(t)
	c := rawClient(t, s)
	put(t, c, "seata.yml", "seata: {client: {tm: {commitRetryCount: 7}}}")
	for _, step := range []func() error{
		func() error { _, err := c.UserAdd(t.Context(), "root", "rootpassword"); return err },
		func() error { _, err := c.UserGrantRole(t.Context(), "root", "root"); return err },
		func() error { _, err := c.RoleAdd(t.Context(), "reader"); return err },
		func() error {
			_, err := c.RoleGrantPermission(t.Context(), "reader", "seata.yml", "", clientv3.PermissionType(clientv3.PermRead))
			return err
		},
		func() error { _, err := c.UserAdd(t.Context(), "qiao", "secret"); return err },
		func() error { _, err := c.UserGrantRole(t.Context(), "qiao", "reader"); return err },
		func() error { _, err := c.AuthEnable(t.Context()); return err },
	} {
		require.NoError(t, step())
	}
	read := func(password string) (map[string]string, error) {
		return testenv.Answer(t, registry(t, s, func(cfg *etcd.Config) { cfg.Username, cfg.Password = "qiao", password }).Centre("seata.yml").Read)
	}
	settings, err := read("secret")
	require.NoError(t, err)
	assert.Equal(t, map[string]string{"seata.client.tm.commitRetryCount": "7"}, settings)
	_, err = read("wrong")
	require.ErrorContains(t, err, "authentication failed")
	assert.False(t, strings.Contains(err.Error(), "wrong"), "%s", err)
}
