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
	// settingsRoot is where Java Seata keeps its settings, one in each node, and by default their document.
	settingsRoot = "/seata"
	// DefaultDocument is Java's config.zk.nodePath.
	DefaultDocument = settingsRoot + "/seata.properties"
	// readers is how many settings are asked for at a time, and maxSettings how many there may be.
	readers     = 32
	maxSettings = 10_000
)

// Centre is the configuration centre that [Registry.Centre] returns. Pass it to client.FromCentre. It works until the
// Registry is closed. It has these methods:
//
//   - Read(ctx) returns the current settings by key.
//   - Text(ctx) returns the whole document, or "" if there is none.
//   - Watch(ctx, changed) calls changed whenever the settings may have changed, until ctx ends.
type Centre = centre.Centre

// Centre returns Seata's configuration centre in this ZooKeeper, over the same connection. document is the path of the
// document, Java's config.zk.nodePath; empty is DefaultDocument. The centre works as long as the Registry is not closed.
func (r *Registry) Centre(document string) *Centre {
	return centre.In(nodes{r}, cmp.Or(document, DefaultDocument))
}

// CentreFromFile returns the Config with which Seata's own configuration file reaches the configuration centre
// (config.type zk), and the path of the document for Registry.Centre. See package file for the file formats.
func CentreFromFile(path string) (cfg Config, document string, err error) {
	get, err := file.CentreSettings(path, "zk")
	return Config{Servers: Servers(get("serverAddr")), Username: get("username"), Password: get("password")}, get("nodePath"), err
}

// nodes are ZooKeeper's, which keep texts.
type nodes struct{ registry *Registry }

// Place implements centre.Keeper.
func (n nodes) Place(node string) string {
	return "ZooKeeper " + strings.Join(n.registry.cfg.Servers, ",") + node
}

// Text implements centre.Keeper.
func (n nodes) Text(ctx context.Context, node string) (string, error) {
	node = n.registry.chroot + node
	var text []byte
	err := n.registry.call(ctx, "read "+node, func(conn *zk.Conn) error {
		texts, err := read(conn, []string{node})
		text = texts[node]
		return err
	})
	return string(text), err
}

// Settings implements centre.Keeper.
func (n nodes) Settings(ctx context.Context) (map[string]string, error) {
	parent := n.registry.chroot + settingsRoot
	values := make(map[string]string)
	err := n.registry.call(ctx, "read the settings under "+parent, func(conn *zk.Conn) error {
		children, _, err := conn.Children(parent)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		paths, err := settings(parent, children)
		if err != nil {
			return err
		}
		texts, err := read(conn, paths)
		for node, text := range texts {
			values[path.Base(node)] = string(text)
		}
		return err
	})
	return values, err
}

// settings returns the paths of the root's children that are settings.
func settings(parent string, children []string) (paths []string, err error) {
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

// read returns the data of those nodes that exist.
func read(conn *zk.Conn, paths []string) (map[string][]byte, error) {
	var mu sync.Mutex
	var failure error
	texts := make(map[string][]byte, len(paths))
	next := make(chan string)
	var reading sync.WaitGroup
	for range min(readers, len(paths)) {
		reading.Go(func() {
			for node := range next {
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
		next <- node
	}
	close(next)
	reading.Wait()
	return texts, failure
}

// Follow implements centre.Keeper.
func (n nodes) Follow(ctx context.Context, node string, changed func()) {
	watches := make(map[string]<-chan zk.Event) // by path; ZooKeeper tells each of them once
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if err := n.watch(ctx, node, watches); err != nil {
			clear(watches)
			naming.Pause(ctx, attempt)
			continue
		}
		attempt = 0
		changed() // also at the start, and after trouble, for what happened before
		cases := []reflect.SelectCase{{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ctx.Done())}}
		paths := slices.Collect(maps.Keys(watches))
		for _, node := range paths {
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(watches[node])})
		}
		told, event, _ := reflect.Select(cases)
		if told == 0 {
			return
		}
		delete(watches, paths[told-1])
		if e, ok := event.Interface().(zk.Event); !ok || e.Type == zk.EventNotWatching {
			clear(watches) // the connection was given up, with all of them
		}
	}
}

// watch adds the watches that are missing.
func (n nodes) watch(ctx context.Context, document string, watches map[string]<-chan zk.Event) error {
	parent := n.registry.chroot + settingsRoot
	return n.registry.call(ctx, "watch the settings under "+parent, func(conn *zk.Conn) error {
		children, _, err := conn.Children(parent)
		for watches[parent] == nil && (err == nil || errors.Is(err, zk.ErrNoNode)) {
			var events <-chan zk.Event
			if children, _, events, err = conn.ChildrenW(parent); errors.Is(err, zk.ErrNoNode) {
				var exists bool
				if exists, _, events, err = conn.ExistsW(parent); exists {
					continue // since just now: its children must be watched
				}
			}
			watches[parent] = events
		}
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		paths, err := settings(parent, children)
		if err != nil {
			return err
		}
		for _, node := range append(paths, n.registry.chroot+document) {
			if watches[node] == nil {
				if _, _, watches[node], err = conn.ExistsW(node); err != nil {
					return err
				}
			}
		}
		return nil
	})
}
