// The benchmark's handler for AWS's C++ client. It adds the numbers that it finds in the payload;
// with an argument it is a plain program, from stdin to stdout.
#include <aws/lambda-runtime/runtime.h>

#include <cstdlib>
#include <cstring>
#include <iostream>

using namespace aws::lambda_runtime;

static std::string answer(std::string const &payload)
{
    long sum = 0;
    for (char *at = const_cast<char *>(payload.c_str()); (at = strpbrk(at, "0123456789"));)
        sum += strtol(at, &at, 10);
    return "{\"sum\": " + std::to_string(sum) + "}";
}

int main(int argc, char **)
{
    if (argc > 1) {
        std::string payload;
        std::getline(std::cin, payload);
        std::cout << answer(payload);
        return 0;
    }
    run_handler([](invocation_request const &request) {
        return invocation_response::success(answer(request.payload), "application/json");
    });
}
