package shop;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Runs the application that the active profile selects. The profiles are in application.yaml. */
@SpringBootApplication
public class Shop {
    static final int ORDERS = 5;
    private static final Path DIRECTORY = Path.of(System.getenv("APP_DIRECTORY"));

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    static boolean isMissing(String file) {
        return !Files.exists(DIRECTORY.resolve(file));
    }

    static void handle(String subscriber, int order, String exchange, String key, boolean fails) {
        append("routes", "%s,%s,%s%n".formatted(subscriber, exchange, key));
        append("calls", "%s %s %d%n".formatted(subscriber, fails ? "failed" : "handled", order));
        if (fails && order % 2 == 1) {
            throw new IllegalStateException("No carrier for order " + order);
        }
        if (fails) {
            throw new UnsupportedOperationException("No label");
        }
    }

    private static void append(String file, String line) {
        try {
            Files.writeString(DIRECTORY.resolve(file), line, StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
