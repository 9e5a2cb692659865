package javafile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// Java stores the transaction groups next to the transactions. If no directory is configured, it stores them in a
// separate directory.
func TestWhereTheGroupsAre(t *testing.T) {
	for _, test := range []struct {
		store, groups string
		want          int
	}{
		{"store/8091", "store/8091", 1},
		{"sessionStore/8091", "vgroupStore/8091", 1},
		{"sessionStore/8091", "vgroupStore/8092", 0},
		{"store/8091", "vgroupStore/8091", 0},
		{"store/8091", "", 0}, // before 2.2
	} {
		t.Run(test.store+" "+test.groups, func(t *testing.T) {
			root := t.TempDir()
			dir := filepath.Join(root, test.store)
			require.NoError(t, os.MkdirAll(dir, 0o700))
			require.NoError(t, os.WriteFile(filepath.Join(dir, currentName), nil, 0o600))
			if test.groups != "" {
				require.NoError(t, os.MkdirAll(filepath.Join(root, test.groups), 0o700))
				require.NoError(t, os.WriteFile(filepath.Join(root, test.groups, groupsName), []byte(`{"a":"unit"}`), 0o600))
			}
			store, report, err := Read(t.Context(), filepath.Dir(dir), Options{Namespace: "n", Cluster: "c"})
			require.NoError(t, err)
			require.Equal(t, test.want, report.Groups)
			groups, err := store.Notes(t.Context(), storage.NoteGroup)
			require.NoError(t, err)
			require.Len(t, groups, test.want)
			for _, n := range groups {
				require.Equal(t, storage.Group{Name: "a", Namespace: "n", Cluster: "c"}.Note(), n)
			}
		})
	}
}

func TestDamagedGroups(t *testing.T) {
	path := filepath.Join(t.TempDir(), groupsName)
	_, err := readGroups(path)
	require.ErrorIs(t, err, os.ErrNotExist, "one that was named must be there")
	for text, ok := range map[string]bool{
		"": true, "{}": true, `{"a":"u","b":null}`: true,
		`{"a":"u"`: false, `{"a":"u"}x`: false, "\x00\x00": false, "null": false, `["a"]`: false, `{"a":1}`: false,
		`{"":"u"}`: false, `{"a\u0000b":"u"}`: false, "{\"\xff\":\"u\"}": false, `{"` + strings.Repeat("a", 256) + `":"u"}`: false,
	} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := readGroups(path)
		if ok {
			require.NoError(t, err, text)
			continue
		}
		require.ErrorIs(t, err, ErrDamaged, text)
		require.ErrorContains(t, err, path)
	}
}
