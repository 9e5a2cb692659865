package play

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// ErrInconsistent means that the final audit has found inconsistencies. The report and the printed output list them.
var ErrInconsistent = errors.New("the shop's books do not agree")

// The responses that a customer can get to an order.
const (
	placed  = "placed"
	failed  = "failed"  // nothing was changed, or the changes are being undone
	unknown = "unknown" // there was no response, or it leaves the outcome open
	// refused is the prefix of a refusal. The reason follows it, as in "refused: no stock".
	refused = "refused: "
)

// shop is a running shop, with its processes and their databases. Both Run and RunCrowd build on it.
type shop struct {
	dir       string
	mariadb   *child.Process // nil unless it was started for this shop
	databases *databases
	fleet     *fleet
}

// openShop creates the databases, fills them with the initial goods, and starts the
// processes. If w is not nil, it is given all messages between the services and the
// coordinator, so that it can record the course of each transaction.
func openShop(ctx context.Context, cfg Config, initial initialData, w *watch) (s *shop, err error) {
	s = &shop{}
	defer func() {
		if err != nil {
			err = s.close(err)
		}
	}()
	s.dir, err = os.MkdirTemp("", "qiao-shop-")
	if err != nil {
		return s, err
	}
	if cfg.MySQL == "" && cfg.needsServer() {
		s.mariadb, cfg.MySQL, err = startMariaDB(ctx, s.dir)
		if err != nil {
			return s, err
		}
	}
	s.databases, err = openDatabases(ctx, s.dir, cfg.MySQL)
	if err != nil {
		return s, err
	}
	if cfg.Programs.Spring != nil {
		s.databases.ignoreUndoOf = springServices
	}
	if err := s.databases.seed(ctx, initial); err != nil {
		return s, err
	}
	s.fleet, err = startFleet(ctx, cfg, s.dir, s.databases, w)
	return s, err
}

// close stops all processes and removes the shop's files. It returns failure, joined with any errors from stopping.
//
// After a failure the logs are kept, and the error names their directory. If the books are inconsistent, the databases
// are kept too, except on a MariaDB server that the shop started itself.
func (s *shop) close(failure error) error {
	err := failure
	if s.fleet != nil {
		err = errors.Join(err, s.fleet.stop())
	}
	if s.databases != nil {
		keepDatabases := errors.Is(failure, ErrInconsistent) && s.mariadb == nil
		err = errors.Join(err, s.databases.close(keepDatabases))
	}
	if s.mariadb != nil {
		err = errors.Join(err, s.mariadb.Stop(), os.RemoveAll(filepath.Join(s.dir, mariaDBData)))
	}

	logs, _ := filepath.Glob(filepath.Join(s.dir, "*.log")) // the pattern is valid
	if err == nil || errors.Is(err, context.Canceled) || len(logs) == 0 {
		return errors.Join(err, os.RemoveAll(s.dir))
	}
	return fmt.Errorf("%w\n(what is left to look at is in %s)", err, s.dir)
}

// post sends an order to the order service. It returns the response (placed, failed, unknown or a refusal) and the
// reason for a failure. It returns an error only if no response arrived, or if the HTTP status is unexpected.
func (s *shop) post(ctx context.Context, httpClient *http.Client, o service.Order) (answer, reason string, err error) {
	body, err := json.Marshal(o)
	if err != nil {
		return "", "", err
	}
	url := "http://" + s.fleet.services["order"].Address + "/orders"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return "", "", err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := httpClient.Do(req)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	if err != nil {
		return "", "", err
	}
	reason = strings.TrimSpace(string(text))
	switch resp.StatusCode {
	case http.StatusOK:
		return placed, "", nil
	case service.StatusRefused:
		return refused + reason, "", nil
	case service.StatusFailed:
		return failed, reason, nil
	case service.StatusUnknown:
		return unknown, reason, nil
	}
	return "", "", fmt.Errorf("%s: %s: %s", url, resp.Status, reason)
}

// metrics fetches the coordinator's metrics. With several coordinators it returns the highest value of each metric,
// because one node of a cluster may know less than another.
func (s *shop) metrics(ctx context.Context) (scrape.Values, error) {
	if s.fleet.coordinator != nil {
		return scrape.Fetch(ctx, "http://"+s.fleet.coordinator.Address+"/metrics")
	}
	all := scrape.Values{}
	for _, address := range s.fleet.externalCoordinators {
		values, err := scrape.Fetch(ctx, "http://"+address+"/metrics")
		if err != nil {
			return nil, err
		}
		for name, value := range values {
			all[name] = max(all[name], value)
		}
	}
	return all, nil
}
