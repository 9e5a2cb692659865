package apollo

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha1" // with which Apollo signs
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

const (
	// longPollTimeout is the timeout of a long poll. It must be longer than the time for which a config service holds the
	// request, which is 60 s by default.
	longPollTimeout = 90 * time.Second
	// contentKey is the key of the only item in a text namespace (see source.isText).
	contentKey = "content"
)

// App is a client for one application's configuration in Apollo. It is safe for concurrent use.
type App struct {
	cfg     Config
	servers []*webapi.Server
}

// New returns an App. It connects when it is first used.
func New(cfg Config) (*App, error) {
	cfg, servers, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &App{cfg, servers}, nil
}

// Close disconnects from Apollo; pending requests fail. Close the Client that uses the App first. It may be called
// more than once.
func (a *App) Close() error {
	for _, s := range a.servers {
		s.Close()
	}
	return nil
}

// Centre returns the configuration centre that is stored in one of the application's namespaces. namespace corresponds
// to Java's config.apollo.namespace, and "" means DefaultNamespace. The centre can be used until the App is closed.
//
// Normally, each item of the namespace is one setting. If the name ends in .yml, .yaml, .json, .xml or .txt, the
// namespace is a single text instead, such as a settings document or Sentinel's rules.
func (a *App) Centre(namespace string) centre.Complete {
	return &source{app: a, namespace: cmp.Or(namespace, DefaultNamespace)}
}

// call sends a request to a config service, and decodes the response into answer. It signs the request if the
// application has an access key.
func (a *App) call(ctx context.Context, s *webapi.Server, q webapi.Question, answer any) error {
	if a.cfg.Secret != "" {
		q.Header = signature(a.cfg.AppID, a.cfg.Secret, q.Target(), time.Now())
	}
	_, err := s.Ask(ctx, q, answer)
	if webapi.Refused(err, http.StatusUnauthorized) {
		return fmt.Errorf("%s: the secret of the access key of %s is missing or wrong, or this machine's clock is a minute off: %w", s.Address, a.cfg.AppID, err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.Address, err)
	}
	return nil
}

// signature returns the headers that authenticate a request, in the same way as Apollo's own clients. target is the
// request's path and query.
func signature(appID, secret, target string, now time.Time) http.Header {
	timestamp := strconv.FormatInt(now.UnixMilli(), 10)
	mac := hmac.New(sha1.New, []byte(secret))
	mac.Write([]byte(timestamp + "\n" + target))
	return http.Header{
		"Authorization": {"Apollo " + appID + ":" + base64.StdEncoding.EncodeToString(mac.Sum(nil))},
		"Timestamp":     {timestamp},
	}
}

// source implements centre.Complete for one namespace.
type source struct {
	app       *App
	namespace string
	// lastChange holds the messages of Apollo's latest change notification, and is sent with each read. A config
	// service that has not seen that change then reloads from its database, instead of returning stale data.
	lastChange atomic.Pointer[json.RawMessage]
}

// String implements centre.Source.
func (s *source) String() string {
	cfg := s.app.cfg
	return fmt.Sprintf("Apollo %s %s/%s/%s", strings.Join(cfg.Servers, ","), cfg.AppID, cfg.Cluster, s.namespace)
}

// isText reports whether the namespace holds a single text instead of key-value items.
func (s *source) isText() bool {
	return slices.Contains([]string{".yml", ".yaml", ".json", ".xml", ".txt"}, path.Ext(s.namespace))
}

// items reads the namespace's items from one config service.
func (s *source) items(ctx context.Context, server *webapi.Server) (map[string]string, error) {
	if !validName.MatchString(s.namespace) {
		return nil, errors.New("the name of a namespace has letters, digits and - _ . only")
	}
	q := webapi.Question{Method: http.MethodGet, Path: "/configs/" + s.app.cfg.AppID + "/" + s.app.cfg.Cluster + "/" + s.namespace}
	if messages := s.lastChange.Load(); messages != nil {
		q.Query = url.Values{"messages": {string(*messages)}}
	}
	var response struct {
		Configurations map[string]string `json:"configurations"`
	}
	err := s.app.call(ctx, server, q, &response)
	if webapi.Refused(err, http.StatusNotFound) { // The namespace has no published release.
		return nil, nil
	}
	return response.Configurations, err
}

// itemsFromAnyServer reads the namespace's items. It tries the config services in random order until one succeeds.
func (s *source) itemsFromAnyServer(ctx context.Context) (map[string]string, error) {
	var errs error
	for _, n := range rand.Perm(len(s.app.servers)) {
		items, err := s.items(ctx, s.app.servers[n])
		if err == nil {
			return items, nil
		}
		errs = errors.Join(errs, err)
	}
	return nil, fmt.Errorf("%s: read the settings: %w", s, errs)
}

// Text implements centre.Document.
func (s *source) Text(ctx context.Context) (string, error) {
	if !s.isText() {
		return "", fmt.Errorf("%s is no text: it has items; name a namespace of another format, such as %s.json", s, s.namespace)
	}
	items, err := s.itemsFromAnyServer(ctx)
	return items[contentKey], err
}

// Read implements centre.Source.
func (s *source) Read(ctx context.Context) (map[string]string, error) {
	items, err := s.itemsFromAnyServer(ctx)
	if err != nil {
		return items, err
	}
	if !s.isText() {
		return items, nil
	}
	settings, err := file.Document(s.namespace, []byte(items[contentKey]))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s, err)
	}
	return settings, nil
}

// Watch implements centre.Source.
func (s *source) Watch(ctx context.Context, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		server := s.app.servers[rand.N(len(s.app.servers))]
		if reached := s.pollServer(ctx, server, changed); reached {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// notification identifies a version of a namespace. In a long poll, the request has the last known version, and the
// response has the new version.
type notification struct {
	Namespace string          `json:"namespaceName"`
	ID        int64           `json:"notificationId"`
	Messages  json.RawMessage `json:"messages,omitempty"`
}

// pollServer long-polls one config service for changes, until a request fails. It returns false if the service could not be
// read at all.
func (s *source) pollServer(ctx context.Context, server *webapi.Server, changed func()) (reached bool) {
	// Check the service with a read first. A long poll cannot do that, because it blocks even if the namespace does not
	// exist yet.
	if _, err := s.items(ctx, server); err != nil {
		return false // Read reports the error.
	}
	changed() // Changes may have been missed before the watch began.

	knownVersion := int64(-1) // No version is known yet.
	for {
		versions, err := json.Marshal([]notification{{Namespace: s.namespace, ID: knownVersion}})
		if err != nil {
			return true
		}
		poll := webapi.Question{
			Method: http.MethodGet, Path: "/notifications/v2", Wait: longPollTimeout,
			Query: url.Values{"appId": {s.app.cfg.AppID}, "cluster": {s.app.cfg.Cluster}, "notifications": {string(versions)}},
		}
		var notifications []notification
		err = s.app.call(ctx, server, poll, &notifications)
		if err != nil && !webapi.Refused(err, http.StatusNotModified) {
			return true
		}
		for _, n := range notifications {
			knownVersion = n.ID
			s.lastChange.Store(&n.Messages)
			changed()
		}
	}
}
