package session

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// After a text that changes how table names are resolved, each local transaction on the connection needs an extra
// query. So only texts that really change the path may be detected.
func TestTextsThatChangeNames(t *testing.T) {
	for text, changes := range map[string]bool{
		"USE other": true, " use `other`;": true, "SELECT 1; USE other": true, "/* app */ USE other": true, "-- why\nUSE other": true, "# why\n\tUSE other": true,
		"SET search_path = a": true, "SET LOCAL SCHEMA 'a'": true, "SELECT set_config('search_path', 'a', false)": true,

		"/* use the primary */ SELECT 1": false, "REPLACE INTO page VALUES (1, 'how to use it')": false,
		"WITH a AS (SELECT 1) SELECT * FROM t\nUSE INDEX (i)": false, "CREATE TABLE t (a INT COMMENT 'in use')": false, "SELECT a FROM t USE INDEX (i)": false,
	} {
		s := fakeSession()
		s.Watch(text)
		assert.Equal(t, changes, s.settings.pathState != defaultPath, text)
	}
}
