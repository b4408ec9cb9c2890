import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.Socket;
import java.util.HashMap;
import java.util.Map;

/**
 * The benchmark's handler in Java. It adds the numbers that it finds in the payload. With an
 * argument it is a plain program, from stdin to stdout; else it speaks the Runtime API itself.
 */
public class Sum {
    static final String PATH = "/2018-06-01/runtime/invocation/";
    static final Map<String, String> headers = new HashMap<>();
    static Socket socket;
    static InputStream in;

    static String answer(byte[] payload) {
        long sum = 0, number = 0;
        for (byte b : payload) {
            boolean digit = b >= '0' && b <= '9';
            sum += digit ? 0 : number;
            number = digit ? number * 10 + b - '0' : 0;
        }
        return "{\"sum\": " + sum + "}";
    }

    static String line() throws IOException {
        StringBuilder text = new StringBuilder();
        for (int c = in.read(); c != '\n'; c = in.read()) {
            if (c < 0) throw new IOException("the connection has ended");
            text.append((char) c);
        }
        return text.toString().trim();
    }

    static byte[] ask(String method, String path, String body) throws IOException {
        socket.getOutputStream().write((method + " " + PATH + path + " HTTP/1.1\r\nHost: runtime"
                + "\r\nContent-Length: " + body.length() + "\r\n\r\n" + body).getBytes());
        headers.clear();
        line();
        for (String header = line(); !header.isEmpty(); header = line()) {
            String[] parts = header.split(":", 2);
            headers.put(parts[0].toLowerCase(), parts[1].trim());
        }
        return in.readNBytes(Integer.parseInt(headers.get("content-length")));
    }

    public static void main(String[] args) throws IOException {
        if (args.length > 0) {
            System.out.print(answer(System.in.readAllBytes()));
            return;
        }
        String[] address = System.getenv("AWS_LAMBDA_RUNTIME_API").split(":");
        socket = new Socket(address[0], Integer.parseInt(address[1]));
        socket.setTcpNoDelay(true);
        in = new BufferedInputStream(socket.getInputStream());
        while (true) {
            String answer = answer(ask("GET", "next", ""));
            ask("POST", headers.get("lambda-runtime-aws-request-id") + "/response", answer);
        }
    }
}
