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
	return centre.In(configStore{r}, cmp.Or(document, DefaultDocument))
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

// configStore implements centre.Searched on Nacos's configuration service, which stores each document under a data ID.
type configStore struct{ registry *Registry }

// Place implements centre.Keeper.
func (d configStore) Place(id string) string {
	cfg := d.registry.cfg
	return fmt.Sprintf("Nacos %s %s/%s/%s", strings.Join(cfg.Servers, ","), cfg.Namespace, d.registry.configGroup, id)
}

// dataID identifies a document in a request. Tenant is the namespace.
type dataID struct {
	DataID string `json:"dataId"`
	Group  string `json:"group"`
	Tenant string `json:"tenant"`
}

// dataID returns the identifier of the document id, in the configured namespace and group.
func (d configStore) dataID(id string) dataID {
	tenant := d.registry.cfg.Namespace
	if tenant == "public" { // The public namespace is sent as an empty string, as in Nacos's own clients.
		tenant = ""
	}
	return dataID{id, d.registry.configGroup, tenant}
}

// readDocument reads a document over conn. It returns "" if the document does not exist.
func (d configStore) readDocument(ctx context.Context, id string, conn *connection) (string, error) {
	resp, err := conn.call(ctx, "ConfigQueryRequest", struct {
		dataID
		Module string `json:"module"`
	}{d.dataID(id), "config"})
	if resp.ErrorCode == codeNoDocument {
		return "", nil
	}
	return resp.Content, err
}

// Text implements centre.Keeper.
func (d configStore) Text(ctx context.Context, id string) (string, error) {
	conn, err := d.registry.sharedConnection(ctx)
	if err != nil {
		return "", d.registry.wrap("connect", err)
	}
	text, err := d.readDocument(ctx, id, conn)
	if err != nil {
		return "", d.registry.wrap("read the settings in "+id, err)
	}
	return text, nil
}

// Settings implements centre.Keeper. It returns nothing, because Nacos does not let clients list documents. Single
// settings are read with Setting instead.
func (d configStore) Settings(context.Context) (map[string]string, error) { return nil, nil }

// Setting implements centre.Searched.
func (d configStore) Setting(ctx context.Context, key string) (string, error) {
	if strings.ContainsFunc(key, invalidInName) { // The key is not a valid data ID, so the document cannot exist.
		return "", nil
	}
	return d.Text(ctx, key)
}

// Follow implements centre.Keeper.
func (d configStore) Follow(ctx context.Context, id string, changed func()) {
	d.FollowAll(ctx, func() []string { return []string{id} }, changed)
}

// FollowAll implements centre.Searched.
func (d configStore) FollowAll(ctx context.Context, ids func() []string, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if d.watch(ctx, ids, changed) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// watch listens for changes on one connection, until that fails or ctx ends. It reports whether the watch was
// established, in which case FollowAll resets its backoff.
func (d configStore) watch(ctx context.Context, ids func() []string, changed func()) (established bool) {
	conn, err := d.registry.sharedConnection(ctx)
	if err != nil {
		return false // The caller sees the error when it calls Read.
	}
	for {
		notified := conn.nextNotification()
		if err := d.listen(ctx, ids(), conn); err != nil {
			return established
		}
		established = true
		changed() // Also called at the start, to cover changes made before the watch began.
		select {
		case <-notified:
		case <-conn.ended:
			return true
		case <-ctx.Done():
			return true
		}
	}
}

// listen asks Nacos to send a notification over conn when one of the documents changes. The request contains the MD5 of
// each document's current text, so listen reads the documents first.
func (d configStore) listen(ctx context.Context, ids []string, conn *connection) error {
	type watchedDocument struct {
		dataID
		MD5 string `json:"md5"`
	}
	var watched []watchedDocument
	for _, id := range ids {
		if strings.ContainsFunc(id, invalidInName) {
			continue
		}
		text, err := d.readDocument(ctx, id, conn)
		if err != nil {
			return err
		}
		sum := ""
		if text != "" {
			digest := md5.Sum([]byte(text))
			sum = hex.EncodeToString(digest[:])
		}
		watched = append(watched, watchedDocument{d.dataID(id), sum})
	}
	_, err := conn.call(ctx, "ConfigBatchListenRequest", struct {
		Listen   bool              `json:"listen"`
		Contexts []watchedDocument `json:"configListenContexts"`
		Module   string            `json:"module"`
	}{true, watched, "config"})
	return err
}
