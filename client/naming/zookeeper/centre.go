package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/go-zookeeper/zk"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

const (
	// settingsRoot is the znode under which Java Seata stores its settings, one in each child. By default the settings
	// document is there too.
	settingsRoot = "/seata"
	// DefaultDocument is the default path of the settings document. It is also the default of Java's
	// config.zk.nodePath.
	DefaultDocument = settingsRoot + "/seata.properties"
	// concurrentReads is the number of settings that are read concurrently, and maxSettings limits their total number.
	concurrentReads = 32
	maxSettings     = 10_000
)

// Centre is the configuration centre that [Registry.Centre] returns. Pass it to client.FromCentre. It works until the
// Registry is closed. It has these methods:
//
//   - Read(ctx) returns the current settings by key.
//   - Text(ctx) returns the whole document, or "" if there is none.
//   - Watch(ctx, changed) calls changed whenever the settings may have changed, until ctx ends.
type Centre = centre.Centre

// Centre returns Seata's configuration centre in the same ZooKeeper. It shares the Registry's connection, and works
// until the Registry is closed.
//
// document is the path of the settings document, like Java's config.zk.nodePath. An empty string means DefaultDocument.
func (r *Registry) Centre(document string) *Centre {
	return centre.In(configStore{r}, cmp.Or(document, DefaultDocument))
}

// CentreFromFile reads the location of the configuration centre from a Seata configuration file whose config.type is
// zk. It returns the Config for New, and the document's path for Registry.Centre. See package file for the file
// formats.
func CentreFromFile(path string) (cfg Config, document string, err error) {
	get, err := file.CentreSettings(path, "zk")
	return Config{Servers: Servers(get("serverAddr")), Username: get("username"), Password: get("password")}, get("nodePath"), err
}

// configStore implements centre.Keeper, the storage behind a configuration centre,
// on ZooKeeper's znodes. Settings are either in one document, or in one znode for
// each key.
type configStore struct{ registry *Registry }

// Place implements centre.Keeper.
func (n configStore) Place(node string) string {
	return "ZooKeeper " + strings.Join(n.registry.cfg.Servers, ",") + node
}

// Text implements centre.Keeper.
func (n configStore) Text(ctx context.Context, node string) (string, error) {
	node = n.registry.chroot + node
	var text []byte
	err := n.registry.call(ctx, "read "+node, func(conn *zk.Conn) error {
		texts, err := readZnodes(conn, []string{node})
		text = texts[node]
		return err
	})
	return string(text), err
}

// Settings implements centre.Keeper.
func (n configStore) Settings(ctx context.Context) (map[string]string, error) {
	parent := n.registry.chroot + settingsRoot
	values := make(map[string]string)
	err := n.registry.call(ctx, "read the settings under "+parent, func(conn *zk.Conn) error {
		children, _, err := conn.Children(parent)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		paths, err := settingPaths(parent, children)
		if err != nil {
			return err
		}
		texts, err := readZnodes(conn, paths)
		for node, text := range texts {
			values[path.Base(node)] = string(text)
		}
		return err
	})
	return values, err
}

// settingPaths returns the paths of the children of parent whose names are keys of Seata's settings.
func settingPaths(parent string, children []string) (paths []string, err error) {
	for _, name := range children {
		if slices.ContainsFunc(centre.Prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			paths = append(paths, parent+"/"+name)
		}
	}
	if len(paths) > maxSettings {
		return nil, fmt.Errorf("%d settings are too many", len(paths))
	}
	return paths, nil
}

// readZnodes fetches znodes concurrently, and returns their data by path. It omits znodes that do not exist.
func readZnodes(conn *zk.Conn, paths []string) (map[string][]byte, error) {
	var mu sync.Mutex
	var failure error
	texts := make(map[string][]byte, len(paths))
	pending := make(chan string)
	var reading sync.WaitGroup
	for range min(concurrentReads, len(paths)) {
		reading.Go(func() {
			for node := range pending {
				text, _, err := conn.Get(node)
				mu.Lock()
				if err == nil {
					texts[node] = text
				} else if !errors.Is(err, zk.ErrNoNode) {
					failure = fmt.Errorf("%s: %w", node, err)
				}
				mu.Unlock()
			}
		})
	}
	for _, node := range paths {
		pending <- node
	}
	close(pending)
	reading.Wait()
	return texts, failure
}

// Follow implements centre.Keeper.
func (n configStore) Follow(ctx context.Context, node string, changed func()) {
	// watches holds the active watches by path. A ZooKeeper watch fires only once, and must then be set again.
	watches := make(map[string]<-chan zk.Event)
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if err := n.setWatches(ctx, node, watches); err != nil {
			clear(watches)
			naming.Pause(ctx, attempt)
			continue
		}
		attempt = 0
		changed() // Also called at the start and after an error, to cover changes that were made while no watch was set.

		// Wait until ctx ends or any watch fires. The number of watches varies, so this needs reflect.Select. Case 0 is
		// ctx.Done(), and case i+1 is the watch on paths[i].
		cases := []reflect.SelectCase{{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ctx.Done())}}
		paths := slices.Collect(maps.Keys(watches))
		for _, node := range paths {
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(watches[node])})
		}
		chosen, event, _ := reflect.Select(cases)
		if chosen == 0 {
			return
		}
		delete(watches, paths[chosen-1])
		if e, ok := event.Interface().(zk.Event); !ok || e.Type == zk.EventNotWatching {
			clear(watches) // The connection was closed, which ends all its watches.
		}
	}
}

// setWatches sets the watches that are missing from watches: on the settings root, on each setting, and on the document.
func (n configStore) setWatches(ctx context.Context, document string, watches map[string]<-chan zk.Event) error {
	parent := n.registry.chroot + settingsRoot
	return n.registry.call(ctx, "watch the settings under "+parent, func(conn *zk.Conn) error {
		children, _, err := conn.Children(parent)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		if watches[parent] == nil {
			children, watches[parent], err = watchChildren(conn, parent)
			if err != nil {
				return err
			}
		}

		paths, err := settingPaths(parent, children)
		if err != nil {
			return err
		}
		for _, node := range append(paths, n.registry.chroot+document) {
			if watches[node] == nil {
				_, _, watches[node], err = conn.ExistsW(node)
				if err != nil {
					return err
				}
			}
		}
		return nil
	})
}
