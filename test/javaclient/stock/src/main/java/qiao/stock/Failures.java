package qiao.stock;

import org.springframework.core.NestedExceptionUtils;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** Tells the test why a request has failed. */
@RestControllerAdvice
class Failures {
    @ExceptionHandler
    ResponseEntity<String> failed(Exception e) {
        String kind = e instanceof ConcurrencyFailureException ? "a concurrency failure: " : "";
        return ResponseEntity.internalServerError().body(kind + e + "; " + NestedExceptionUtils.getMostSpecificCause(e));
    }
}
