package qiao.stock;

import org.springframework.core.NestedExceptionUtils;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** Tells the test why a request has failed. */
@RestControllerAdvice
class Failures {
    @ExceptionHandler
    ResponseEntity<String> failed(Exception e) {
        return ResponseEntity.internalServerError().body(e + "; " + NestedExceptionUtils.getMostSpecificCause(e));
    }
}
