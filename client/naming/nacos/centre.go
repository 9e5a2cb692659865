package nacos

import (
	"cmp"
	"context"
	"crypto/md5" // what Nacos compares documents by
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// DefaultDocument is the default data ID of the settings document. It is also the default of Java's
// config.nacos.dataId.
const DefaultDocument = "seata.properties"

// codeNoDocument is the errorCode with which Nacos reports that a document does not exist.
const codeNoDocument = 300

// Centre is the configuration centre that [Registry.Centre] returns. Pass it to client.FromCentre. It works until the
// Registry is closed. It has these methods:
//
//   - Read(ctx) returns the current settings by key.
//   - Text(ctx) returns the whole document, or "" if there is none.
//   - Watch(ctx, changed) calls changed whenever the settings may have changed, until ctx ends.
type Centre = centre.Centre

// Centre returns Seata's configuration centre in the same Nacos. It shares the Registry's connection, and works until
// the Registry is closed.
//
// The settings are in a document in Config.Namespace and Config.Group. document is its data ID, like Java's
// config.nacos.dataId. An empty string means DefaultDocument.
//
// A setting that is missing from the document may be stored separately, with its key as the data ID. client.FromCentre
// and the server look up the settings that they use in that way too.
func (r *Registry) Centre(document string) *Centre {
	return centre.In(documents{r}, cmp.Or(document, DefaultDocument))
}

// CentreFromFile reads the location of the configuration centre from a Seata configuration file whose config.type is
// nacos. It returns the Config for New, and the document's data ID for Registry.Centre. See package file for the file
// formats.
func CentreFromFile(path string) (cfg Config, document string, err error) {
	get, err := file.CentreSettings(path, "nacos")
	cfg = Config{
		Servers:     Servers(get("serverAddr")),
		Namespace:   get("namespace"),
		Group:       get("group"),
		Username:    get("username"),
		Password:    get("password"),
		ContextPath: get("contextPath"),
	}
	return cfg, get("dataId"), err
}

// documents implements centre.Searched on Nacos's configuration service, which stores each document under a data ID.
type documents struct{ registry *Registry }

// Place implements centre.Keeper.
func (d documents) Place(id string) string {
	cfg := d.registry.cfg
	return fmt.Sprintf("Nacos %s %s/%s/%s", strings.Join(cfg.Servers, ","), cfg.Namespace, d.registry.documents, id)
}

// dataID identifies a document in a request. Tenant is the namespace.
type dataID struct {
	DataID string `json:"dataId"`
	Group  string `json:"group"`
	Tenant string `json:"tenant"`
}

// dataID returns the identifier of the document id, in the configured namespace and group.
func (d documents) dataID(id string) dataID {
	tenant := d.registry.cfg.Namespace
	if tenant == "public" { // The public namespace is sent as an empty string, as in Nacos's own clients.
		tenant = ""
	}
	return dataID{id, d.registry.documents, tenant}
}

// readDocument reads a document over conn. It returns "" if the document does not exist.
func (d documents) text(ctx context.Context, id string, from *connection) (string, error) {
	a, err := from.call(ctx, "ConfigQueryRequest", struct {
		dataID
		Module string `json:"module"`
	}{d.dataID(id), "config"})
	if a.ErrorCode == codeNoDocument {
		return "", nil
	}
	return a.Content, err
}

// Text implements centre.Keeper.
func (d documents) Text(ctx context.Context, id string) (string, error) {
	from, err := d.registry.connected(ctx)
	if err != nil {
		return "", d.registry.wrap("connect", err)
	}
	text, err := d.text(ctx, id, from)
	if err != nil {
		return "", d.registry.wrap("read the settings in "+id, err)
	}
	return text, nil
}

// Settings implements centre.Keeper. It returns nothing, because Nacos does not let clients list documents. Single
// settings are read with Setting instead.
func (d documents) Settings(context.Context) (map[string]string, error) { return nil, nil }

// Setting implements centre.Searched.
func (d documents) Setting(ctx context.Context, key string) (string, error) {
	if strings.ContainsFunc(key, invalidInName) { // The key is not a valid data ID, so the document cannot exist.
		return "", nil
	}
	return d.Text(ctx, key)
}

// Follow implements centre.Keeper.
func (d documents) Follow(ctx context.Context, id string, changed func()) {
	d.FollowAll(ctx, func() []string { return []string{id} }, changed)
}

// FollowAll implements centre.Searched.
func (d documents) FollowAll(ctx context.Context, ids func() []string, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if d.watch(ctx, ids, changed) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// watch listens for changes on one connection, until that fails or ctx ends. It reports whether the watch was
// established, in which case FollowAll resets its backoff.
func (d documents) watch(ctx context.Context, ids func() []string, changed func()) (begun bool) {
	from, err := d.registry.connected(ctx)
	if err != nil {
		return false // The caller sees the error when it calls Read.
	}
	for {
		next := from.next()
		if err := d.listen(ctx, ids(), from); err != nil {
			return begun
		}
		begun = true
		changed() // Also called at the start, to cover changes made before the watch began.
		select {
		case <-next:
		case <-from.ended:
			return true
		case <-ctx.Done():
			return true
		}
	}
}

// listen asks Nacos to send a notification over conn when one of the documents changes. The request contains the MD5 of
// each document's current text, so listen reads the documents first.
func (d documents) listen(ctx context.Context, ids []string, from *connection) error {
	type known struct {
		dataID
		MD5 string `json:"md5"`
	}
	var all []known
	for _, id := range ids {
		if strings.ContainsFunc(id, invalidInName) {
			continue
		}
		text, err := d.text(ctx, id, from)
		if err != nil {
			return err
		}
		sum := ""
		if text != "" {
			whole := md5.Sum([]byte(text))
			sum = hex.EncodeToString(whole[:])
		}
		all = append(all, known{d.dataID(id), sum})
	}
	_, err := from.call(ctx, "ConfigBatchListenRequest", struct {
		Listen   bool    `json:"listen"`
		Contexts []known `json:"configListenContexts"`
		Module   string  `json:"module"`
	}{true, all, "config"})
	return err
}
