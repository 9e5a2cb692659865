package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

const (
	// DefaultDocument is Java's config.etcd3.key.
	DefaultDocument = "seata.properties"
	// maxSettings caps the settings with one prefix.
	maxSettings = 10_000
)

// Centre is the configuration centre that [Registry.Centre] returns. Pass it to client.FromCentre. It works until the
// Registry is closed. It has these methods:
//
//   - Read(ctx) returns the current settings by key.
//   - Text(ctx) returns the whole document, or "" if there is none.
//   - Watch(ctx, changed) calls changed whenever the settings may have changed, until ctx ends.
type Centre = centre.Centre

// Centre returns Seata's configuration centre in this etcd, over the same connection. document is the key of the
// document, Java's config.etcd3.key; empty is DefaultDocument. The centre works as long as the Registry is not closed.
func (r *Registry) Centre(document string) *Centre {
	return centre.In(store{r}, cmp.Or(document, DefaultDocument))
}

// CentreFromFile returns the Config with which Seata's own configuration file reaches the configuration centre
// (config.type etcd3), and the key of the document for Registry.Centre. See package file for the file formats.
func CentreFromFile(path string) (cfg Config, document string, err error) {
	get, err := file.CentreSettings(path, "etcd3")
	return Config{Endpoints: Endpoints(get("serverAddr"))}, get("key"), err
}

// store is etcd as it keeps texts under keys.
type store struct{ registry *Registry }

// Place implements centre.Keeper.
func (s store) Place(key string) string {
	return "etcd " + strings.Join(s.registry.cfg.Endpoints, ",") + " " + key
}

// Text implements centre.Keeper.
func (s store) Text(ctx context.Context, key string) (string, error) {
	client, err := s.registry.connected(ctx)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	found, err := client.Get(ctx, key)
	if err != nil {
		return "", s.registry.wrap("read the settings in "+key, err)
	}
	s.registry.checkRevision(found.Header.GetRevision())
	if found.Count == 0 {
		return "", nil
	}
	return string(found.Kvs[0].Value), nil
}

// Settings implements centre.Keeper.
func (s store) Settings(ctx context.Context) (map[string]string, error) {
	client, err := s.registry.connected(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	var questions []clientv3.Op
	for _, prefix := range centre.Prefixes {
		questions = append(questions, clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithLimit(maxSettings)))
	}
	found, err := client.Txn(ctx).Then(questions...).Commit()
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		err = fmt.Errorf("%w: %w", centre.ErrForbidden, err)
	}
	if err != nil {
		return nil, s.registry.wrap("read the settings under "+strings.Join(centre.Prefixes, "*, ")+"*", err)
	}
	values := make(map[string]string)
	for _, response := range found.Responses {
		for _, kv := range response.GetResponseRange().GetKvs() {
			values[string(kv.Key)] = string(kv.Value)
		}
	}
	return values, nil
}

// Follow implements centre.Keeper.
func (s store) Follow(ctx context.Context, key string, changed func()) {
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { s.registry.follow(ctx, changed, key) })
	for _, prefix := range centre.Prefixes {
		watching.Go(func() { s.registry.follow(ctx, changed, prefix, clientv3.WithPrefix()) })
	}
}
