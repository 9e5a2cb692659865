package main

import (
	"database/sql"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func (p *serverProcess) get(path string) (code int, body string) {
	p.t.Helper()
	response, err := http.Get("http://" + p.address + path)
	require.NoError(p.t, err)
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	require.NoError(p.t, err)
	return response.StatusCode, string(content)
}

const groupAnswer = `{"code":"200","message":"success","success":true}`

// Seata's naming server maps transaction groups to clusters. With every kind of store, that mapping must survive a kill
// of the server.
func TestServerKeepsTransactionGroups(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]func(t *testing.T) []string{
		"embedded": func(*testing.T) []string { return nil },
		"database": onDatabase,
		"redis":    func(t *testing.T) []string { flags, _ := onRedis(t); return flags },
	} {
		t.Run(name, func(t *testing.T) {
			more := append(flags(t), "--registry-namingserver-cluster", "west")
			data := t.TempDir()
			p := startServerProcess(t, data, more...)
			for _, path := range []string{
				"/vgroup/v1/addVGroup?vGroup=orders&unit=a1b2", "/vgroup/v1/addVGroup?vGroup=stock&unit=a1b2",
				"/vgroup/v1/addVGroup?vGroup=orders&unit=a1b2", "/vgroup/v1/addVGroup?vGroup=points&unit=",
				"/vgroup/v1/removeVGroup?vGroup=points", "/vgroup/v1/removeVGroup?vGroup=points",
			} {
				code, body := p.get(path)
				require.Equal(t, http.StatusOK, code, path)
				require.Equal(t, groupAnswer, body)
			}
			for path, want := range map[string]string{
				"addVGroup?unit=a":        "vGroup is missing",
				"addVGroup?vGroup=orders": "unit is missing",
				"addVGroup?unit=a&vGroup=" + url.QueryEscape("a\x00b"):      "vGroup has characters",
				"removeVGroup?vGroup=" + url.QueryEscape("\xff"):            "vGroup has characters",
				"removeVGroup?vGroup=" + strings.Repeat("x", 256):           "more than 255 characters",
				"addVGroup?unit=a&vGroup=" + url.QueryEscape("line\nbreak"): "vGroup has characters",
			} {
				code, body := p.get("/vgroup/v1/" + path)
				require.Equal(t, http.StatusBadRequest, code, path)
				require.Contains(t, body, want)
				require.Contains(t, body, `"success":false`)
			}
			p.kill()
			require.Contains(t, p.stderr.String(), `msg="transaction group: remove" group=points namespace=public cluster=west`)
			p = startServerProcess(t, data, more...)
			code, body := p.get("/vgroup/v1/vGroups")
			require.Equal(t, http.StatusOK, code)
			require.Equal(t, `{"code":"200","message":"success","success":true,"data":[`+
				`{"vGroup":"orders","namespace":"public","cluster":"west"},{"vGroup":"stock","namespace":"public","cluster":"west"}]}`, body)
		})
	}
}

// In a database, the transaction groups are stored in Seata's own table, in the format that a Java coordinator writes.
func TestServerReadsTheGroupsOfAJavaCoordinator(t *testing.T) {
	t.Parallel()
	dsn := testenv.MariaDB(t)
	p := startServerProcess(t, t.TempDir(), databaseFlags(t, dsn)...)
	db, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Exec("INSERT INTO vgroup_table (vgroup, namespace, cluster) VALUES ('java', 'public', 'default')")
	require.NoError(t, err)
	_, body := p.get("/vgroup/v1/vGroups")
	require.Contains(t, body, `{"vGroup":"java","namespace":"public","cluster":"default"}`)
	p.get("/vgroup/v1/removeVGroup?vGroup=java")
	var left int
	require.NoError(t, db.QueryRow("SELECT COUNT(*) FROM vgroup_table").Scan(&left))
	require.Zero(t, left)
}

// In Redis, the transaction groups are stored under Seata's own keys.
func TestServerReadsTheGroupsOfAJavaCoordinatorOnRedis(t *testing.T) {
	t.Parallel()
	flags, server := onRedis(t)
	p := startServerProcess(t, t.TempDir(), flags...)
	server.Do(t, "HSET SEATA_NAMINGSERVER_NAMESPACE_public java default")
	_, body := p.get("/vgroup/v1/vGroups")
	require.Contains(t, body, `{"vGroup":"java","namespace":"public","cluster":"default"}`)
	p.get("/vgroup/v1/addVGroup?vGroup=orders&unit=a1b2")
	require.Equal(t, "default", server.Do(t, "HGET SEATA_NAMINGSERVER_NAMESPACE_public orders"))
	p.get("/vgroup/v1/removeVGroup?vGroup=java")
	require.Equal(t, ":1\r\n", server.Do(t, "HLEN SEATA_NAMINGSERVER_NAMESPACE_public"))
}

// The server reports to Seata's naming server which groups are mapped to its cluster, including groups that are added
// later.
func TestServerTellsTheNamingServerItsGroups(t *testing.T) {
	t.Parallel()
	told := make(chan string, 1)
	naming := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := `{"clusterList":[],"term":0}`
		if r.URL.Path == "/naming/v1/register" {
			var node struct {
				Metadata struct{ VGroup map[string]string }
			}
			if json.NewDecoder(r.Body).Decode(&node) == nil {
				select {
				case told <- r.FormValue("clusterName") + ":" + strings.Join(slices.Sorted(maps.Keys(node.Metadata.VGroup)), ","):
				default: // the server will repeat its registration
				}
			}
			answer = `{"code":"200","message":"node has registered successfully!","success":true}`
		}
		_, _ = w.Write([]byte(answer))
	}))
	defer naming.Close()
	p := startServerProcess(t, t.TempDir(), "--registry-type", "seata", "--registry-namingserver-server-addr", strings.TrimPrefix(naming.URL, "http://"),
		"--registry-namingserver-cluster", "west", "--registry-namingserver-heartbeat-period", "10ms", "--registry-wait", "60s")
	require.Equal(t, "west:", <-told)
	code, _ := p.get("/vgroup/v1/addVGroup?vGroup=orders&unit=")
	require.Equal(t, http.StatusOK, code)
	await := func(want string) {
		t.Helper()
		for late := time.After(time.Minute); ; {
			select {
			case now := <-told:
				if now == want {
					return
				}
			case <-late:
				require.Fail(t, "the naming server does not hear it", want)
			}
		}
	}
	await("west:orders")
	code, _ = p.get("/vgroup/v1/removeVGroup?vGroup=orders")
	require.Equal(t, http.StatusOK, code)
	await("west:")
}
