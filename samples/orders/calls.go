package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/saga"
)

// The headers that carry saga.Call.Key and saga.Call.Compensates to a service. Key
// is a step's idempotency key. In a compensation, Compensates is the key of the step
// that is being undone.
const (
	headerKey         = "Idempotency-Key"
	headerCompensates = "Qiao-Saga-Compensates"
)

// callTimeout is the timeout of one HTTP request.
const callTimeout = 5 * time.Second

// none is the result of a step or saga that has nothing to return.
type none struct{}

// serviceClient calls the stock, payment and shipping services.
type serviceClient struct{ baseURL string }

// step returns a saga step that posts body to a service. All attempts of the step send the same idempotency key.
func (s *serviceClient) step(path string, body any) func(context.Context) (none, error) {
	return func(ctx context.Context) (none, error) {
		call, _ := saga.FromContext(ctx)
		status, responseBody, err := send(ctx, http.MethodPost, s.baseURL+path, http.Header{headerKey: {call.Key}}, body)
		if status == http.StatusUnprocessableEntity {
			// The service has refused and changed nothing, so neither a retry nor an undo is needed.
			return none{}, saga.Permanent(saga.NotDone(errors.New(string(responseBody))))
		}
		return none{}, err
	}
}

// undo returns the compensation of a step. The compensation sends the step's idempotency key, so that the service can
// check whether the step has run.
func (s *serviceClient) undo(path string, body any) func(context.Context, none) error {
	return func(ctx context.Context, _ none) error {
		call, _ := saga.FromContext(ctx)
		_, _, err := send(ctx, http.MethodPost, s.baseURL+path, http.Header{headerCompensates: {call.Compensates}}, body)
		return err
	}
}

// refund returns a payment to the customer. The saga, its OnUnreadSignal and the webhook all call it, possibly for the
// same payment. The idempotency key is therefore made from the payment's ID, and not taken from a step.
func (s *serviceClient) refund(ctx context.Context, payment Payment) error {
	_, _, err := send(ctx, http.MethodPost, s.baseURL+"/payments/refund", http.Header{headerKey: {"refund-" + payment.ID}}, payment)
	return err
}

// send makes an HTTP request with a JSON body. It returns an error unless the status is 2xx. The status is 0 if no
// complete response has arrived.
func send(ctx context.Context, method, url string, header http.Header, body any) (status int, responseBody []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	encoded, err := json.Marshal(body)
	if err != nil {
		return 0, nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(encoded))
	if err != nil {
		return 0, nil, err
	}
	maps.Copy(request.Header, header)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	responseBody, err = io.ReadAll(response.Body)
	if err != nil {
		return 0, nil, err
	}
	responseBody = bytes.TrimSpace(responseBody)
	if response.StatusCode/100 != 2 {
		return response.StatusCode, responseBody, fmt.Errorf("%s %s: %s: %s", method, url, response.Status, responseBody)
	}
	return response.StatusCode, responseBody, nil
}
