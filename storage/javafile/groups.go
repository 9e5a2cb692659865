package javafile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/bounded"
	"github.com/qiao-tx/qiao/storage"
)

const (
	groupsName = "vgroup_mapping.json"
	// If store.file.dir is not set, Java keeps transactions and transaction groups in directories with these names.
	// Each has a subdirectory that is named after the server's port.
	defaultStore  = "sessionStore"
	defaultGroups = "vgroupStore"
	// maxGroupName is the width of the columns of Seata's table.
	maxGroupName = 255
)

// groupsFile returns the path of the file with the transaction groups that belongs to the store in dir. It returns ""
// if there is no such file, as with Seata before 2.2.
func groupsFile(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	places := []string{filepath.Join(dir, groupsName)}
	if parent := filepath.Dir(dir); filepath.Base(parent) == defaultStore {
		places = append(places, filepath.Join(filepath.Dir(parent), defaultGroups, filepath.Base(dir), groupsName))
	}
	for _, path := range places {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return path, err
		}
	}
	return "", nil
}

// readGroups returns the sorted names of the transaction groups in a file (Java: FileVGroupMappingStoreManager). An
// empty file has no groups.
//
// The file is a JSON object that maps each group to the "unit" that serves it. The units are ignored, because a Java
// server gives itself a new unit name at each start.
func readGroups(path string) ([]string, error) {
	text, err := bounded.Text.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if len(text) == 0 {
		return nil, nil
	}

	damaged := func(why any) error {
		return fmt.Errorf("%w: %s: %v; correct the file, or move it away and set the transaction groups again", ErrDamaged, path, why)
	}
	if !utf8.Valid(text) {
		return nil, damaged("it is not UTF-8")
	}
	var units map[string]*string
	if err := json.Unmarshal(text, &units); err != nil {
		return nil, damaged(err)
	}
	if units == nil {
		return nil, damaged("it is not a JSON object")
	}
	names := make([]string, 0, len(units))
	for name := range units {
		if name == "" || strings.ContainsFunc(name, unicode.IsControl) || utf8.RuneCountInString(name) > maxGroupName {
			return nil, damaged(fmt.Sprintf("%q cannot be the name of a group", name))
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return names, nil
}

// storeGroups records in store that the cluster named in o serves the given transaction groups.
func (o *Options) storeGroups(ctx context.Context, store storage.Movable, names []string) error {
	for _, name := range names {
		if err := store.PutNote(ctx, storage.Group{Name: name, Namespace: o.Namespace, Cluster: o.Cluster}.Note()); err != nil {
			return fmt.Errorf("transaction group %q: %w", name, err)
		}
	}
	return nil
}
